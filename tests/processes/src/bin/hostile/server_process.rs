//! Starts the server process and reads its report and its memory statistics.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::SocketAddr,
    process::{self, ChildStdin, ChildStdout, Command, Stdio},
};

/// The server process. Dropping it kills the process.
pub(crate) struct ServerProcess {
    process: process::Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    addr: SocketAddr,
}

/// The report of the server.
#[derive(Debug, Default)]
pub(crate) struct ServerReport {
    /// The highest number of concurrent handlers that ignore cancellation.
    pub(crate) uncancellable_handlers_peak: u64,
    /// The `tracing` events, with their numbers.
    pub(crate) events: Vec<(String, u64)>,
}

impl ServerProcess {
    /// Starts a server. `files_max` limits its open files; by default the limit of this process applies.
    pub(crate) fn start(files_max: Option<u64>) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--serve").args(files_max.map(|files| files.to_string()));
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (Some(stdin), Some(stdout)) = (process.stdin.take(), process.stdout.take()) else {
            return Err(io::Error::other("the server has no standard input and output"));
        };
        let (mut stdout, mut line) = (BufReader::new(stdout), String::new());
        stdout.read_line(&mut line)?;
        let addr = line.trim_end().parse().map_err(io::Error::other)?;
        Ok(Self { process, stdin, stdout, addr })
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Requests the current report.
    pub(crate) fn request_report(&mut self) -> io::Result<ServerReport> {
        self.stdin.write_all(b"?")?;
        let uncancellable_handlers_peak = self.read_line()?.parse().unwrap_or(0);
        let mut report = ServerReport { uncancellable_handlers_peak, events: Vec::new() };
        loop {
            let line = self.read_line()?;
            let Some((count, event)) = line.split_once(' ') else { return Ok(report) };
            report.events.push((event.to_owned(), count.parse().unwrap_or(0)));
        }
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stdout.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }

    /// Returns the resident memory of the process in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.read_memory_status("VmRSS:")
    }

    /// Returns the peak of the resident memory since [`reset_peak_memory`](Self::reset_peak_memory), in bytes.
    pub(crate) fn peak_memory(&self) -> u64 {
        self.read_memory_status("VmHWM:")
    }

    /// Resets the peak of the resident memory.
    ///
    /// Without the permission to do so, the peak since the start of the process stays, which is at least as high.
    pub(crate) fn reset_peak_memory(&self) {
        let _ = fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5");
    }

    /// Returns the state of each thread, and the kernel function in which it waits.
    pub(crate) fn describe_threads(&self) -> String {
        let threads =
            fs::read_dir(format!("/proc/{}/task", self.process.id())).into_iter().flatten().flatten();
        let describe = |thread: fs::DirEntry| {
            let read = |name| fs::read_to_string(thread.path().join(name)).unwrap_or_default();
            let status = read("status");
            let state = status.lines().find_map(|line| line.strip_prefix("State:")).unwrap_or_default();
            format!("{} {} in {}", read("comm").trim(), state.trim(), read("wchan"))
        };
        threads.map(describe).collect::<Vec<_>>().join("; ")
    }

    fn read_memory_status(&self, name: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        kib.unwrap_or(0) << 10
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
