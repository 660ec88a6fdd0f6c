//! Child processes of the test programs, which often start themselves with other arguments.

use std::{
    io::{self, Read},
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::{Pid, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, ChildStdin, Command},
    time::timeout,
};

pub use rustix::process::Signal;

/// The time in which a process must become ready. It allows for a machine under load.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// A child process. Dropping it kills the process.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    ready_line: String,
    /// Closing it ends the process, if it calls [`exit_with_parent`].
    _stdin: ChildStdin,
}

impl ChildProcess {
    /// Starts the running program with other arguments, and waits until it prints a line that contains `ready`.
    ///
    /// # Errors
    ///
    /// Returns an error if the process cannot be started, ends before that line, or does not print it within 20 s.
    pub async fn spawn_self<A: AsRef<std::ffi::OsStr>>(
        args: impl IntoIterator<Item = A>,
        ready: &str,
    ) -> Result<Self, String> {
        let mut command = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
        command.args(args);
        Self::spawn(command, ready).await
    }

    /// Starts a Redis server without persistence on the Unix socket `redis` in `folder`.
    ///
    /// # Errors
    ///
    /// The same as for [`spawn_self`](Self::spawn_self).
    pub async fn spawn_redis(folder: &Path) -> Result<Self, String> {
        let mut command = Command::new("redis-server");
        command.args(["--port", "0", "--save", "", "--unixsocket"]).arg(folder.join("redis"));
        Self::spawn(command, "to accept connections").await
    }

    /// Starts a process, and waits until it prints a line that contains `ready` to its standard output.
    ///
    /// # Errors
    ///
    /// The same as for [`spawn_self`](Self::spawn_self).
    pub async fn spawn(mut command: Command, ready: &str) -> Result<Self, String> {
        let name = command.as_std().get_program().to_string_lossy().into_owned();
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| format!("cannot start {name}: {error}"))?;
        let stdin = child.stdin.take().expect("stdin is piped");
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let ready_line = async {
            loop {
                match lines.next_line().await {
                    Ok(Some(line)) if line.contains(ready) => return Some(line),
                    Ok(Some(_)) => {}
                    _ => return None,
                }
            }
        };
        match timeout(READY_TIMEOUT, ready_line).await {
            Ok(Some(ready_line)) => Ok(Self { child, ready_line, _stdin: stdin }),
            Ok(None) => Err(format!("{name} ended before it was ready")),
            Err(_) => Err(format!("{name} was not ready within {READY_TIMEOUT:?}")),
        }
    }

    /// Returns the line that contained the ready text.
    pub fn ready_line(&self) -> &str {
        &self.ready_line
    }

    /// Returns the process id, or `None` if the process has ended.
    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Sends a signal to the process. Does nothing if it has ended.
    pub fn send_signal(&self, signal: Signal) {
        let id = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        // An error means that the process ended in the meantime.
        let _ = id.map(|id| kill_process(id, signal));
    }

    /// Waits until the process ends.
    ///
    /// # Errors
    ///
    /// Returns an error if the exit status cannot be read.
    pub async fn wait(&mut self) -> Result<ExitStatus, String> {
        self.child.wait().await.map_err(|error| error.to_string())
    }
}

/// Ends this process when its parent ends, even if the parent is killed.
///
/// The system then closes the parent's end of the standard input. A separate thread waits for that, so that a busy process
/// ends too.
pub fn exit_with_parent() {
    std::thread::spawn(|| {
        let mut stdin = io::stdin().lock();
        // The parent writes nothing. `read` returns 0 when the pipe is closed.
        while stdin.read(&mut [0; 64]).is_ok_and(|read| read > 0) {}
        std::process::exit(0);
    });
}
