//! Starts and stops the child processes: the gateway and the workers.

use std::{
    io,
    net::SocketAddr,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command as Process},
    sync::mpsc,
    time::timeout,
};

use crate::{args::Role, child::ReadyMessage};

/// A child process could not be started, or has exited.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChildError {
    #[error("cannot start {label}: {source}")]
    Start { label: String, source: io::Error },
    #[error("{label} was not ready within {limit:?}")]
    NotReady { label: String, limit: Duration },
    #[error("{label} exited unexpectedly ({status})")]
    Exited { label: String, status: ExitStatus },
}

/// Receives the lines that the processes write to standard error, with the label of the process.
pub(crate) type StderrSender = mpsc::Sender<String>;

/// The gateway and its workers. They exit when this is dropped, or when the program exits.
#[derive(Debug)]
pub(crate) struct ChildProcesses {
    running: Vec<ChildProcess>,
    stderr_lines: StderrSender,
}

#[derive(Debug)]
struct ChildProcess {
    label: String,
    ready: ReadyMessage,
    process: Child,
    /// The process exits when this is closed: see [`exit_with_parent`](crate::child::exit_with_parent).
    _stdin: ChildStdin,
}

impl ChildProcesses {
    const GATEWAY_LABEL: &str = "gateway";
    /// The maximum time until a process is ready. Long enough for a busy machine.
    const READY_TIMEOUT: Duration = Duration::from_secs(10);

    /// Starts the gateway.
    pub(crate) async fn start(stderr_lines: StderrSender) -> Result<Self, ChildError> {
        let mut children = Self { running: Vec::new(), stderr_lines };
        children.start_child(Self::GATEWAY_LABEL, &Role::gateway_args()).await?;
        Ok(children)
    }

    /// Starts a worker with all running processes as seeds. One reachable seed is enough.
    pub(crate) async fn start_worker(&mut self, label: &str) -> Result<(), ChildError> {
        let seeds: Vec<_> = self.running.iter().map(|child| child.ready.gossip_addr).collect();
        self.start_child(label, &Role::worker_args(label, &seeds)).await
    }

    /// Returns the address of the gateway's RPC server.
    pub(crate) fn gateway_addr(&self) -> SocketAddr {
        self.running[0].ready.rpc_addr
    }

    /// Returns the address of the RPC server of a running worker.
    pub(crate) fn worker_addr(&self, label: &str) -> Option<SocketAddr> {
        Some(self.running.iter().find(|child| child.label == label)?.ready.rpc_addr)
    }

    /// Returns the process id of a running process.
    pub(crate) fn pid(&self, label: &str) -> Option<u32> {
        self.running.iter().find(|child| child.label == label)?.process.id()
    }

    /// Waits until a killed process has exited, and removes it. The system can then reuse its id.
    pub(crate) async fn reap(&mut self, label: &str) -> io::Result<()> {
        if let Some(index) = self.running.iter().position(|child| child.label == label) {
            self.running.remove(index).process.wait().await?;
        }
        Ok(())
    }

    /// Returns the workers that exited unexpectedly since the last call.
    ///
    /// # Errors
    ///
    /// Returns an error if the gateway has exited.
    pub(crate) fn take_exited(&mut self) -> Result<Vec<ChildError>, ChildError> {
        let mut exited = Vec::new();
        self.running.retain_mut(|child| match child.process.try_wait() {
            Ok(Some(status)) => {
                exited.push((child.label.clone(), status));
                false
            }
            _ => true,
        });
        let error = |(label, status): (String, _)| {
            let is_gateway = label == Self::GATEWAY_LABEL;
            let error = ChildError::Exited { label, status };
            if is_gateway { Err(error) } else { Ok(error) }
        };
        exited.into_iter().map(error).collect()
    }

    /// Kills all processes, and waits until they have exited.
    pub(crate) async fn kill_all(mut self) {
        for child in &mut self.running {
            // Fails only if the process has already exited.
            let _ = child.process.kill().await;
        }
    }

    async fn start_child(&mut self, label: &str, args: &[String]) -> Result<(), ChildError> {
        let failed = |source| ChildError::Start { label: label.to_owned(), source };
        let mut process = spawn(args).map_err(failed)?;
        let pipes = (process.stdin.take(), process.stdout.take(), process.stderr.take());
        let (Some(stdin), Some(stdout), Some(stderr)) = pipes else {
            return Err(failed(io::Error::other("the process has no pipes")));
        };
        let (stderr_sender, name) = (self.stderr_lines.clone(), label.to_owned());
        tokio::spawn(async move {
            let mut lines = BufReader::new(stderr).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if stderr_sender.send(format!("{name}: {line}")).await.is_err() {
                    break;
                }
            }
        });
        let ready = match timeout(Self::READY_TIMEOUT, read_ready(stdout)).await {
            Ok(Some(ready)) => ready,
            Ok(None) => {
                let status = process.wait().await.map_err(failed)?;
                return Err(ChildError::Exited { label: label.to_owned(), status });
            }
            Err(_) => {
                return Err(ChildError::NotReady { label: label.to_owned(), limit: Self::READY_TIMEOUT });
            }
        };
        self.running.push(ChildProcess { label: label.to_owned(), ready, process, _stdin: stdin });
        Ok(())
    }
}

/// Ends a process without a graceful shutdown.
#[cfg(unix)]
pub(crate) fn kill_process(pid: i32) -> io::Result<()> {
    use rustix::process::{Pid, Signal};

    let pid = Pid::from_raw(pid).ok_or_else(|| io::Error::other("0 is not a process id"))?;
    Ok(rustix::process::kill_process(pid, Signal::KILL)?)
}

/// Ends a process without a graceful shutdown.
#[cfg(windows)]
pub(crate) fn kill_process(pid: i32) -> io::Result<()> {
    let output = std::process::Command::new("taskkill").args(["/F", "/PID", &pid.to_string()]).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(())
}

/// Starts this program with other arguments.
fn spawn(args: &[String]) -> io::Result<Child> {
    let mut process = Process::new(std::env::current_exe()?);
    process.args(args).kill_on_drop(true);
    process.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Ctrl-C sends a signal to the whole process group. Only the parent should get it, and then stop the others.
    #[cfg(unix)]
    process.process_group(0);
    process.spawn()
}

/// Waits for the ready message of a process. Returns `None` if its output ends before.
async fn read_ready(stdout: ChildStdout) -> Option<ReadyMessage> {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if let Some(ready) = ReadyMessage::parse(&line) {
            return Some(ready);
        }
    }
    None
}
