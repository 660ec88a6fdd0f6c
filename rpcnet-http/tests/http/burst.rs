//! A burst of calls on new connections, at a server with the common limit of 1024 open files.
//!
//! The server and the clients are copies of this program, so that the test needs no more files per process than that.

use std::{
    env,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    time::Duration,
};

use futures_util::future::join_all;
use rpcnet_http::HttpServer;
use tokio::net::TcpStream;

use crate::{
    clients::{Client, Version, call},
    files,
};

const CLIENT_PROCESSES: usize = 4;
const CALLS_PER_PROCESS: usize = 500;

/// Is `server` in the server's process. In a client's process, it has the server's address.
const ROLE: &str = "RPCNET_BURST_ROLE";

#[test]
fn loses_no_call() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    match env::var(ROLE).as_deref() {
        Ok("server") => runtime.block_on(serve()),
        Ok(address) => runtime.block_on(send_calls(address)),
        Err(_) => start_processes(),
    }
}

fn start_processes() {
    let mut server = start_process("server");
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines().map(Result::unwrap);
    let address = lines.find_map(|line| Some(line.split_once("listening ")?.1.to_owned())).unwrap();

    let clients: Vec<_> = (0..CLIENT_PROCESSES).map(|_| start_process(&address)).collect();
    let outputs: Vec<_> = clients.into_iter().map(|client| client.wait_with_output().unwrap()).collect();
    assert!(server.wait().unwrap().success());

    for output in outputs {
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains(&format!("{CALLS_PER_PROCESS} responses")), "{text}");
    }
}

fn start_process(role: &str) -> Child {
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -Sn 1024; exec "$@""#, "sh"]).arg(env::current_exe().unwrap());
    command.args(["burst::loses_no_call", "--exact", "--nocapture"]).env(ROLE, role);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

/// Serves until the standard input is closed.
async fn serve() {
    // A loaded machine can stall for longer than the default. `overload` tests that default in virtual time.
    let (http, gate) = files::start(HttpServer::builder().queue_timeout(Duration::from_secs(60))).await;
    println!("listening {}", http.local_addr());

    tokio::spawn(async move {
        // The port is then full, and has left files for the rest of the process.
        gate.wait_for_calls(512).await;
        let files: Vec<_> = (0..300).map(|_| std::fs::File::open("/dev/null")).collect();
        assert!(files.iter().all(Result::is_ok));

        drop(files);
        gate.open();
    });
    tokio::task::spawn_blocking(|| std::io::stdin().lines().count()).await.unwrap();
}

async fn send_calls(address: &str) {
    // The clients keep their connections, as a pool does.
    let clients = join_all((0..CALLS_PER_PROCESS).map(|_| async {
        let mut client = Client::over(TcpStream::connect(address).await.unwrap(), Version::Http1).await;
        client.send(call("lock", &[], "{}")).await.assert(200, "null");
        client
    }));
    println!("{} responses", clients.await.len());
}
