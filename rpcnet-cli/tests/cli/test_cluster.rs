//! Starts nodes and the command as processes.

use std::{
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::mpsc,
    time::{Duration, Instant},
};

use rpcnet_cluster::membership::DRAINING_TAG;
use serde_json::Value;
use tempfile::TempDir;

/// The time after which a test stops waiting for a state of the cluster. It is reached only if the test fails.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the command without the variables of the user.
pub(crate) fn rpcnet(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rpcnet"));
    for name in
        ["RPCNET_SEEDS", "RPCNET_RPC_SEEDS", "RPCNET_SECURITY", "RPCNET_CLUSTER", "RPCNET_ALLOW_PLAINTEXT"]
    {
        command.env_remove(name);
    }

    command.args(arguments);
    command
}

#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) status: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Output {
    pub(crate) fn of(command: &mut Command) -> Self {
        Self::with_input(command, "")
    }

    pub(crate) fn with_input(command: &mut Command, input: &str) -> Self {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // The command can end without reading.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());

        let output = child.wait_with_output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let output = Self { status: output.status.code().unwrap(), stdout, stderr };

        let is_unsafe =
            |character: char| (character.is_control() && character != '\n') || character == '\u{202e}';
        assert!(!output.stdout.contains(is_unsafe) && !output.stderr.contains(is_unsafe), "{output:?}");
        output
    }

    /// Checks the exit status, and that the output contains each of the texts.
    #[track_caller]
    pub(crate) fn expect(&self, status: i32, texts: &[&str]) -> &Self {
        let has_texts = texts.iter().all(|text| self.stdout.contains(text) || self.stderr.contains(text));
        assert!(
            self.status == status && has_texts,
            "expected {status} and {texts:?}, got {}:\n{}{}",
            self.status,
            self.stdout,
            self.stderr
        );
        self
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// A process that ends with the test.
pub(crate) struct Running {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());

        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Self { child, lines }
    }

    pub(crate) fn send_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    #[track_caller]
    pub(crate) fn wait_for_line(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + PATIENCE;
        let mut seen = Vec::new();

        while let Ok(line) = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            if is_wanted(&line) {
                return line;
            }
            seen.push(line);
        }
        panic!("the line did not appear:\n{}", seen.join("\n"));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// A node. Dropping it kills its process.
pub(crate) struct TestNode {
    pub(crate) gossip: String,
    pub(crate) rpc: String,
    pub(crate) process: Running,
}

/// The secrets of a cluster, and its first node as the seed.
pub(crate) struct TestCluster {
    pub(crate) secrets: TempDir,
    seed: Option<String>,
}

impl TestCluster {
    pub(crate) fn new() -> Self {
        let secrets = tempfile::tempdir().unwrap();
        Output::of(rpcnet(&["secrets", "init"]).arg(secrets.path())).expect(0, &[]);
        Self { secrets, seed: None }
    }

    pub(crate) fn security_file(&self, folder: &str) -> PathBuf {
        self.secrets.path().join(folder).join("security.toml")
    }

    /// Starts a node of a kind that `node.rs` knows, and waits until the seed lists it. An app must also have ended its start, unless
    /// the kind begins with `starting`.
    pub(crate) fn start(&mut self, label: &str, kind: &str) -> TestNode {
        self.start_with(label, kind, |command| command)
    }

    pub(crate) fn start_with(
        &mut self,
        label: &str,
        kind: &str,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> TestNode {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["node::as_child_process", "--exact", "--ignored", "--nocapture"])
            .env("TEST_NODE", kind)
            .env("RPCNET_CLUSTER", "rpcnet")
            .env("RPCNET_STORE", "memory?window=5min")
            .env("RPCNET_LABEL", label);
        command.env(
            "RPCNET_SECURITY",
            self.security_file(if kind.starts_with("client") { "client" } else { "worker" }),
        );
        command.env_remove("RPCNET_SEEDS").envs(self.seed.iter().map(|seed| ("RPCNET_SEEDS", seed)));

        let process = Running::start(configure(&mut command));
        let line = process.wait_for_line(|line| line.starts_with("listening "));
        let [_, gossip, rpc] = Vec::from_iter(line.split(' ').map(str::to_owned)).try_into().unwrap();

        self.seed.get_or_insert_with(|| gossip.clone());
        let has_started =
            |member: &Value| member["tags"][DRAINING_TAG] != "starting" || kind.starts_with("starting");
        self.wait_until(&["members", "--json"], "the new node", |output| {
            let view = serde_json::from_str::<Value>(&output.stdout).unwrap_or_default();
            let mut members = view["members"].as_array().into_iter().flatten();
            members.any(|member| member["gossip_address"] == gossip && has_started(member))
        });
        TestNode { gossip, rpc, process }
    }

    /// Starts the successor of a node, makes it the seed, and kills the node.
    #[cfg(unix)]
    pub(crate) fn restart(&mut self, node: TestNode, label: &str, kind: &str) -> TestNode {
        let successor = self.start(label, kind);
        self.seed = Some(successor.gossip.clone());

        drop(node);
        successor
    }

    /// Returns the command with the variables of a client.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = rpcnet(arguments);
        command
            .env("RPCNET_SECURITY", self.security_file("client"))
            .envs(self.seed.iter().map(|seed| ("RPCNET_SEEDS", seed)));
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        Output::of(&mut self.command(arguments))
    }

    /// Repeats a command until its output contains the texts.
    #[track_caller]
    pub(crate) fn wait_for(&self, arguments: &[&str], texts: &[&str]) -> Output {
        let has_texts = |output: &Output| texts.iter().all(|text| output.stdout.contains(text));
        self.wait_until(arguments, &format!("{texts:?}"), has_texts)
    }

    #[track_caller]
    fn wait_until(&self, arguments: &[&str], expected: &str, is_done: impl Fn(&Output) -> bool) -> Output {
        let deadline = Instant::now() + PATIENCE;

        loop {
            let output = self.run(arguments);
            if is_done(&output) {
                return output;
            }

            assert!(Instant::now() < deadline, "expected {expected}:\n{}{}", output.stdout, output.stderr);
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
