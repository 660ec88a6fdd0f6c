//! Runs the programs of the tutorial, and compares their output with the files that the book includes.

use std::{
    fs,
    io::{BufRead, BufReader, Lines},
    path::Path,
    process::{Child, ChildStdout, Command, Output, Stdio},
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

    /// Returns the next line of its output.
    fn next_line(&mut self) -> String {
        self.lines.next().expect("the program is running").expect("the output is UTF-8")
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

/// Returns the last word of a line, which is the address on which a program listens.
fn last_word(line: &str) -> String {
    line.rsplit(' ').next().unwrap_or_default().to_owned()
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
    let mut server = RunningProgram::start(Command::new(env!("CARGO_BIN_EXE_server")).arg("127.0.0.1:0"));
    let address = last_word(&server.next_line());
    let run = |program, address: &str| Command::new(program).arg(address).output().unwrap();
    assert_output("client.txt", &run(env!("CARGO_BIN_EXE_client"), &address), &address);
    assert_output("trouble.txt", &run(env!("CARGO_BIN_EXE_trouble"), &address), &address);
    server.kill();
    assert_output("refused.txt", &run(env!("CARGO_BIN_EXE_client"), &address), &address);
    assert_output("plaintext.txt", &run(env!("CARGO_BIN_EXE_server"), "0.0.0.0:7001"), &address);
}

#[test]
fn calls_go_on_when_a_worker_is_killed() {
    let node = |program: &str, label: &str, seed: &str| {
        let vars = [("RPCNET_LABEL", label), ("RPCNET_SEEDS", seed), ("RUST_LOG", "off")];
        RunningProgram::start(Command::new(program).env_clear().envs(system_root()).envs(vars))
    };
    let mut ann = node(env!("CARGO_BIN_EXE_worker"), "ann", "");
    let seed = last_word(&ann.next_line());
    let mut bob = node(env!("CARGO_BIN_EXE_worker"), "bob", &seed);
    let _cyd = node(env!("CARGO_BIN_EXE_worker"), "cyd", &seed);
    let mut calls = node(env!("CARGO_BIN_EXE_calls"), "caller", &seed);
    calls
        .wait_for_line(|line| ["ann", "bob", "cyd"].iter().all(|name| line.contains(&format!("\"{name}\""))));
    bob.kill();
    calls.wait_for_line(|line| line == "bob failed");
    let answered = calls.wait_for_line(|line| line.starts_with("answered"));
    assert!(answered.ends_with("failed 0"), "{answered}");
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
