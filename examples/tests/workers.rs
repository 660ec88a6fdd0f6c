//! Runs the workers `greeter` and `compute` as processes, with their settings in the environment.

#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic reports its location")]

use std::{fs, path::Path, process::Stdio, time::Duration};

use rpcnet::{prelude::*, transport::tls::development::CertificateAuthority};
use rpcnet_app::App;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
};

const TIMEOUT: Duration = Duration::from_secs(60);

#[rpc_trait]
trait Greeter {
    #[rpc(idempotent)]
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

/// Returns the first line that contains `text`, and discards all later output.
async fn find_line(output: impl AsyncRead + Unpin + Send + 'static, text: &str) -> String {
    let (mut output, mut read) = (BufReader::new(output), String::new());
    while !read.contains(text) {
        let length = tokio::time::timeout(TIMEOUT, output.read_line(&mut read)).await.unwrap().unwrap();
        assert_ne!(length, 0, "the program has ended:\n{read}");
    }

    tokio::spawn(async move { tokio::io::copy(&mut output, &mut tokio::io::sink()).await });
    read.lines().last().unwrap().to_owned()
}

/// Starts Redis, and returns it with its URL. Returns `None` if it is not installed.
async fn start_redis(folder: &Path) -> Option<(Child, String)> {
    let socket = folder.join("redis");
    let mut command = Command::new("redis-server");
    command.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&socket);

    let Ok(mut redis) = command.stdout(Stdio::piped()).kill_on_drop(true).spawn() else {
        assert!(std::env::var_os("CI").is_none(), "CI needs redis-server");
        eprintln!("skipped: redis-server is not installed");
        return None;
    };

    find_line(redis.stdout.take().unwrap(), "to accept connections").await;
    Some((redis, format!("redis+unix://{}", socket.display())))
}

struct Worker {
    process: Child,
    /// The log line with its addresses.
    ready_line: String,
}

impl Worker {
    async fn start(program: &str, vars: &[(&str, &str)]) -> Self {
        let mut command = Command::new(program);
        command.env_clear().envs(vars.iter().copied()).stdout(Stdio::null()).stderr(Stdio::piped());

        let mut process = command.kill_on_drop(true).spawn().unwrap();
        let ready_line = find_line(process.stderr.take().unwrap(), "worker is ready").await;
        Self { process, ready_line }
    }

    fn address(&self, port: &str) -> &str {
        self.ready_line.split(' ').find_map(|word| word.strip_prefix(port)?.strip_prefix('=')).unwrap()
    }

    /// Sends a request with the token `secret`, and returns the response.
    async fn http(&self, request: &str, body: &str) -> String {
        let headers =
            "Authorization: Bearer secret\r\nContent-Type: application/json\r\nIdempotency-Key: job-1";
        let request =
            format!("{request} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());

        let (mut stream, mut response) =
            (TcpStream::connect(self.address("http")).await.unwrap(), String::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Returns the body of the first successful response that contains `text`.
    async fn wait_for(&self, request: &str, body: &str, text: &str) -> String {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let response = self.http(request, body).await;
            if response.starts_with("HTTP/1.0 200") && response.contains(text) {
                return response.split_once("\r\n\r\n").unwrap().1.to_owned();
            }

            assert!(tokio::time::Instant::now() < deadline, "{response}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn terminate(mut self) {
        let pid = Pid::from_raw(self.process.id().unwrap().cast_signed()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        assert!(self.process.wait().await.unwrap().success());
    }
}

/// Writes the security files of a worker and a client, and returns their paths.
fn write_secrets(folder: &Path) -> [String; 2] {
    let authority = CertificateAuthority::new().unwrap();
    fs::write(folder.join("ca.crt"), authority.roots().to_vec().unwrap()).unwrap();
    fs::write(folder.join("gossip.keys"), "5a1e".repeat(16)).unwrap();

    ["workers", "clients"].map(|group| {
        let path = folder.join(group);
        let issued = authority.issue([format!("spiffe://prod/{group}/1").as_str()]).unwrap();
        fs::write(path.with_extension("crt"), issued.chain.to_vec().unwrap()).unwrap();
        fs::write(path.with_extension("key"), issued.key.to_vec().unwrap()).unwrap();

        let tls = format!("certificate = '{group}.crt'\nkey = '{group}.key'\nroots = 'ca.crt'");
        let text =
            format!("[tls]\n{tls}\nservers = ['spiffe://prod/workers/*']\n[gossip]\nkeys = 'gossip.keys'");
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    })
}

#[test]
fn the_main_of_greeter_has_at_most_15_lines() {
    let lines = include_str!("../src/bin/greeter.rs").lines().skip_while(|line| *line != "#[tokio::main]");
    assert!((3..=15).contains(&lines.filter(|line| !line.starts_with("//")).count()));
}

#[tokio::test]
async fn greeter_runs_with_mutual_tls_a_gossip_key_and_a_shared_store_until_sigterm() {
    let folder = tempfile::tempdir().unwrap();
    let Some((_redis, store)) = start_redis(folder.path()).await else { return };
    let [worker_file, client_file] = write_secrets(folder.path());

    let vars = [("RPCNET_SECURITY", &*worker_file), ("RPCNET_STORE", &store)];
    let worker = Worker::start(env!("CARGO_BIN_EXE_greeter"), &vars).await;

    let settings =
        App::from_vars([("RPCNET_SECURITY", &*client_file), ("RPCNET_SEEDS", worker.address("gossip"))]);
    let client = settings.unwrap().join().await.unwrap().client().ready_timeout(TIMEOUT);
    let greeter = GreeterClient::new(client).with(CallOptions::new().timeout(TIMEOUT));
    assert_eq!(greeter.hello("world".into()).await.unwrap(), "Hello, world!");

    worker.terminate().await;
}

#[tokio::test]
async fn two_workers_of_compute_share_a_store_and_accept_the_earlier_names_of_their_variables() {
    let folder = tempfile::tempdir().unwrap();
    let Some((_redis, store)) = start_redis(folder.path()).await else { return };

    let start = async |label: &str, seeds: &str| {
        let vars = [
            ("NODE_LABEL", label),
            ("SEEDS", seeds),
            ("HTTP_ADDRESS", "127.0.0.1:0"),
            ("MONITORING_TOKEN", "secret\n"),
            ("RPCNET_STORE", &store),
        ];
        Worker::start(env!("CARGO_BIN_EXE_compute"), &vars).await
    };
    let first = start("compute-1", "").await;
    let second = start("compute-2", first.address("gossip")).await;
    second.wait_for("GET /metrics", "", "compute-1").await;

    let job = first.wait_for("POST /Compute/create_job", "{}", "").await;
    assert_eq!(second.wait_for("POST /Compute/create_job", "{}", "").await, job);
}
