//! Runs the programs of the tutorial, and compares their output with the files that the book includes.

use std::{
    fs,
    io::{BufRead, BufReader, Lines},
    path::Path,
    process::{Child, ChildStderr, ChildStdout, Command, Output, Stdio},
};

/// A running program of the tutorial. It is killed when this value is dropped.
struct RunningProgram {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl RunningProgram {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the program starts");
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        Self { child, lines }
    }

    /// Skips at most 60 lines until one matches, and returns it.
    fn wait_for_line(&mut self, wanted: impl Fn(&str) -> bool) -> String {
        let mut others = Vec::new();
        for line in self.lines.by_ref().take(60).map_while(Result::ok) {
            if wanted(&line) {
                return line;
            }
            others.push(line);
        }
        panic!("not printed: {others:#?}");
    }

    /// Ends the program with SIGKILL, so that it cannot leave the cluster.
    fn kill(&mut self) {
        self.child.kill().expect("the child can be killed");
        self.child.wait().expect("the child can be awaited");
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        // The test may have killed it already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the command for a program that has only these variables.
fn command(program: &str, vars: &[(&str, &str)]) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(system_root()).envs(vars.iter().copied());
    command
}

/// A worker that is ready for calls.
struct Worker {
    program: RunningProgram,
    /// The log line with its addresses.
    ready_line: String,
    /// Stays open, so that the worker can write further lines.
    log: Lines<BufReader<ChildStderr>>,
}

impl Worker {
    fn start(label: &str, seed: &str) -> Self {
        let vars = [("RPCNET_LABEL", label), ("RPCNET_SEEDS", seed)];
        let mut program =
            RunningProgram::start(command(env!("CARGO_BIN_EXE_worker"), &vars).stderr(Stdio::piped()));

        let mut log = BufReader::new(program.child.stderr.take().expect("stderr is piped")).lines();
        let ready_line = log.by_ref().map_while(Result::ok).find(|line| line.contains("worker is ready"));
        Self { program, ready_line: ready_line.expect("the worker starts"), log }
    }

    /// Returns the address of the port `rpc` or `gossip`.
    fn address(&self, port: &str) -> String {
        let (_, rest) = self.ready_line.split_once(&format!(" {port}=")).expect("the log has the port");
        rest.split(' ').next().unwrap_or_default().to_owned()
    }
}

fn crate_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Compares the output of a program with the output that the book shows for port 7001.
fn assert_output(shown: &str, output: &Output, address: &str) {
    let printed = [&output.stdout[..], &output.stderr[..]].concat();
    let printed = String::from_utf8_lossy(&printed).replace(address, "127.0.0.1:7001");

    // The book shows the error of Linux.
    let mut errors = [111, 61, 10061].into_iter().map(std::io::Error::from_raw_os_error);
    let refused =
        errors.find(|error| error.kind() == std::io::ErrorKind::ConnectionRefused).expect("a known system");
    let printed = printed.replace(&refused.to_string(), "Connection refused (os error 111)");
    assert_eq!(read_file(crate_dir().join("output").join(shown)), printed, "{output:?}");
}

#[test]
fn the_first_programs_print_what_the_book_shows() {
    let mut ann = Worker::start("ann", "");
    let address = ann.address("rpc");
    let run = |program, var| command(program, &[var, ("RUST_LOG", "off")]).output().unwrap();
    let seed = ("RPCNET_RPC_SEEDS", &*address);

    assert_output("client.txt", &run(env!("CARGO_BIN_EXE_client"), seed), &address);
    assert_output("trouble.txt", &run(env!("CARGO_BIN_EXE_trouble"), seed), &address);

    ann.program.kill();
    assert_output("refused.txt", &run(env!("CARGO_BIN_EXE_client"), seed), &address);

    let all_interfaces = ("RPCNET_RPC_ADDRESS", "0.0.0.0:7001");
    assert_output("plaintext.txt", &run(env!("CARGO_BIN_EXE_worker"), all_interfaces), &address);
}

#[test]
fn calls_go_on_when_a_worker_is_killed() {
    let mut ann = Worker::start("ann", "");
    let mut bob = Worker::start("bob", &ann.address("gossip"));
    let _cyd = Worker::start("cyd", &ann.address("gossip"));

    let vars = [("RPCNET_RPC_SEEDS", &*ann.address("rpc")), ("RUST_LOG", "off")];
    let mut calls = RunningProgram::start(&mut command(env!("CARGO_BIN_EXE_calls"), &vars));
    let has = |line: &str, name: &str| line.contains(&format!("\"{name}\""));
    calls.wait_for_line(|line| has(line, "ann") && has(line, "bob") && has(line, "cyd"));

    bob.program.kill();
    let answered = calls.wait_for_line(|line| has(line, "ann") && !has(line, "bob") && has(line, "cyd"));
    assert!(answered.ends_with("failed 0"), "{answered}");

    let failure = ann.log.by_ref().map_while(Result::ok).find(|line| line.contains("node failed"));
    assert!(failure.is_some_and(|line| has(&line, "bob")));
}

fn read_file(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).expect("a text file of the repository")
}

#[test]
fn the_manifest_in_the_book_has_the_dependencies_of_the_programs() {
    let names = |manifest: &str, section: &str| {
        let text = read_file(crate_dir().join(manifest));
        let (_, section) = text.split_once(&format!("[{section}]\n")).unwrap();
        let lines = section.lines().take_while(|line| !line.starts_with('['));
        let name = |line: &str| line.split(['.', ' ']).next().map(str::to_owned);
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).filter_map(name).collect::<Vec<_>>()
    };
    for section in ["dependencies", "dev-dependencies"] {
        assert_eq!(names("manifest.toml", section), names("Cargo.toml", section));
    }
}

/// Returns the variable without which a process on Windows cannot open sockets.
fn system_root() -> Option<(&'static str, std::ffi::OsString)> {
    Some(("SystemRoot", std::env::var_os("SystemRoot")?))
}
