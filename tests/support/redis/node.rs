//! One process of `redis-server` or `redis-sentinel`.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::wait_until;

/// A Redis process with its own folder. Dropping it kills the process. All methods block, and panic if they fail.
#[derive(Debug)]
pub struct RedisNode {
    program: &'static str,
    folder: TempDir,
    address: SocketAddr,
    process: Option<Child>,
}

impl RedisNode {
    /// Starts a server without persistence. `settings` are further lines of its configuration.
    pub fn start(settings: &str) -> Self {
        Self::start_program("redis-server", free_address(), &format!("save \"\"\n{settings}"))
    }

    /// `$PORT` in the settings stands for the port of the process.
    pub(super) fn start_program(program: &'static str, address: SocketAddr, settings: &str) -> Self {
        let folder = TempDir::new().expect("cannot create a temporary directory");
        let (ip, path) = (address.ip(), folder.path().display());
        let settings = format!(
            "bind {ip}\nport $PORT\ndir {path}\nunixsocket {path}/socket\nlogfile {path}/log\n{settings}\n"
        );

        let settings = settings.replace("$PORT", &address.port().to_string());
        fs::write(folder.path().join("redis.conf"), settings).expect("cannot write the configuration");

        let mut node = Self { program, folder, address, process: None };
        node.start_again();
        node
    }

    /// Returns the loopback addresses at which processes listen. Redis cannot take over a socket, and at `127.0.0.1` another test
    /// could get its port before it starts, or while it restarts.
    pub fn addresses() -> impl Iterator<Item = Ipv4Addr> {
        (1..=200).map(|host| Ipv4Addr::new(127, 6, 3, host))
    }

    /// Returns the TCP address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the path of the Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("socket")
    }

    /// Returns a URL without a login.
    pub fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// Runs a command whose words are separated by spaces. Returns the lines of the reply, or nothing if the process has ended.
    pub fn command(&self, command: &str) -> String {
        let mut cli = Command::new("redis-cli");
        let output = cli.arg("-s").arg(self.socket()).args(command.split_whitespace()).output();
        String::from_utf8_lossy(&output.expect("cannot start `redis-cli`").stdout).trim().to_owned()
    }

    /// Runs a command that must return `OK`.
    pub fn run(&self, command: &str) {
        let reply = self.command(command);
        assert!(reply.starts_with("OK"), "{command}: {reply}");
    }

    /// Returns whether `INFO` contains all these texts.
    pub fn has_info(&self, texts: &[&str]) -> bool {
        let info = self.command("INFO");
        texts.iter().all(|text| info.contains(text))
    }

    /// Ends the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Starts the process with the same address and files, after it has killed a running one.
    pub fn start_again(&mut self) {
        self.kill();

        let process = Command::new(self.program)
            .arg(self.folder.path().join("redis.conf"))
            .stdin(Stdio::null())
            .spawn();
        self.process =
            Some(process.unwrap_or_else(|error| panic!("cannot start `{}`: {error}", self.program)));

        wait_until("Redis responds", || {
            let has_ended =
                self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(Some(_))));
            assert!(!has_ended, "{} has ended: {}", self.program, read_log(self.folder.path()));

            let reply = self.command("PING");
            reply == "PONG" || reply.starts_with("NOAUTH")
        });
    }

    /// Stops the process until [`resume`](Self::resume). Its sockets stay open.
    pub fn pause(&self) {
        self.send_signal(Signal::STOP);
    }

    /// Continues a paused process.
    pub fn resume(&self) {
        self.send_signal(Signal::CONT);
    }

    fn send_signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("the process is running");
        kill_process(Pid::from_child(process), signal).expect("the process is running");
    }
}

impl Drop for RedisNode {
    fn drop(&mut self) {
        self.kill();
    }
}

fn read_log(folder: &Path) -> String {
    fs::read_to_string(folder.join("log")).unwrap_or_default()
}

/// Returns a port that the system has chosen, at one of [`RedisNode::addresses`].
pub(super) fn free_address() -> SocketAddr {
    free_port_at(fastrand::choice(Vec::from_iter(RedisNode::addresses())).expect("there are addresses"))
}

pub(super) fn free_port_at(ip: impl Into<std::net::IpAddr>) -> SocketAddr {
    TcpListener::bind((ip.into(), 0)).and_then(|listener| listener.local_addr()).expect("a free port")
}
