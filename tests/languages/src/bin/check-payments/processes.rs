//! The worker and client processes. They are killed when they are dropped.

use std::{collections::BTreeSet, process::Stdio};

use anyhow::{Context, Result};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use crate::ledger::Ledger;

pub(crate) struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;

        let input = child.stdin.take().expect("stdin is a pipe");
        let output = BufReader::new(child.stdout.take().expect("stdout is a pipe")).lines();
        Ok(Self { child, input, output })
    }

    pub(crate) async fn write_line(&mut self, line: &str) -> Result<()> {
        Ok(self.input.write_all(format!("{line}\n").as_bytes()).await?)
    }

    pub(crate) async fn read_line(&mut self) -> Result<String> {
        self.output.next_line().await?.context("a process has ended early")
    }

    /// Waits until the process has printed these lines, in any order.
    pub(crate) async fn wait_for(&mut self, lines: &[&str]) -> Result<()> {
        let mut missing: BTreeSet<_> = lines.iter().copied().collect();
        while !missing.is_empty() {
            missing.remove(&*self.read_line().await?);
        }
        Ok(())
    }

    /// Sends SIGKILL, and waits for the end of the process.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        Ok(self.child.kill().await?)
    }
}

pub(crate) struct Worker {
    pub(crate) process: Process,
    pub(crate) http: String,
    gossip: String,
}

impl Worker {
    pub(crate) async fn start(
        label: &str,
        ledger: &Ledger,
        seed: Option<&Self>,
        stall_after: Option<u32>,
    ) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?.with_file_name("payments-worker"));
        command.env_clear().env("RPCNET_LABEL", label).env("RUST_LOG", "error");
        command.envs(seed.map(|seed| ("RPCNET_SEEDS", &seed.gossip)));
        command.arg(ledger.worker_argument()).args(stall_after.map(|count| format!("--stall-after={count}")));

        let mut process = Process::start(&mut command)?;
        let line = process.read_line().await?;
        let addresses = line.strip_prefix("listens ").and_then(|addresses| addresses.split_once(' '));
        let (http, gossip) = addresses.with_context(|| format!("unexpected output of a worker: {line}"))?;

        Ok(Self { process, http: http.to_owned(), gossip: gossip.to_owned() })
    }
}
