//! Starts a real PostgreSQL for the tests of this repository. Not part of the API.

use std::{
    env,
    fs::{self, File},
    os::unix::{
        fs::{MetadataExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

/// The user and group `nobody`. PostgreSQL refuses to run as root.
const UNPRIVILEGED_ID: u32 = 65534;
/// Generous, because the machine of a test can be overloaded.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A PostgreSQL server with its own temporary folder and Unix socket. It stops when it is dropped.
///
/// All methods block, and panic if they fail.
#[derive(Debug)]
pub struct TestPostgres {
    programs: PathBuf,
    folder: TempDir,
    settings: Vec<String>,
    process: Option<Child>,
}

impl TestPostgres {
    /// Starts a server. If PostgreSQL is not installed, returns `None`, or panics if the variable `CI` is set.
    pub fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// Starts a server with further settings, such as `fsync=on`.
    pub fn start_with(settings: &[&str]) -> Option<Self> {
        let Some(programs) = find_programs() else {
            assert!(
                env::var_os("CI").is_none(),
                "PostgreSQL is not installed: install the package `postgresql`"
            );
            eprintln!("skipped: PostgreSQL is not installed");
            return None;
        };

        let mut server = Self::create(programs, settings.iter().map(|&setting| setting.to_owned()).collect());
        run(server.command("initdb").args([
            "--auth=trust",
            "--username=postgres",
            "--no-sync",
            "--no-locale",
            "--encoding=UTF8",
        ]));
        server.start_again();
        Some(server)
    }

    /// Returns the URL of the database `postgres` for its superuser.
    pub fn url(&self) -> String {
        format!("postgres://postgres@localhost:5432/postgres?host={}", self.folder.path().display())
    }

    /// Runs SQL statements, and returns their rows as lines, with `|` between the columns.
    pub fn sql(&self, statements: &str) -> String {
        run(self.command("psql").args([
            "--no-psqlrc",
            "--quiet",
            "--no-align",
            "--tuples-only",
            "--command",
            statements,
        ]))
    }

    /// Stops the server without a checkpoint, as a crash does.
    pub fn crash(&mut self) {
        let Some(mut process) = self.process.take() else { return };

        if !self
            .command("pg_ctl")
            .args(["stop", "--mode=immediate", "--no-wait"])
            .output()
            .is_ok_and(|stop| stop.status.success())
        {
            let _ = process.kill();
        }
        let _ = process.wait();
    }

    /// Starts the stopped server with its data, and waits until it accepts connections.
    pub fn start_again(&mut self) {
        let log_path = self.folder.path().join("log");
        let log = File::options().create(true).append(true).open(&log_path).expect("the folder is writable");

        let mut command = self.command("postgres");
        command.arg("-k").arg(self.folder.path()).stdout(Stdio::null()).stderr(log);
        let defaults =
            ["listen_addresses=", "fsync=off", "shared_buffers=32MB", "dynamic_shared_memory_type=mmap"];
        for setting in defaults.into_iter().chain(self.settings.iter().map(String::as_str)) {
            command.args(["-c", setting]);
        }

        let mut is_ready = self.command("pg_isready");
        let process = self.process.insert(command.spawn().expect("PostgreSQL is installed"));

        let deadline = Instant::now() + START_TIMEOUT;
        while !is_ready.output().is_ok_and(|output| output.status.success()) {
            let has_failed = Instant::now() > deadline || !matches!(process.try_wait(), Ok(None));
            assert!(
                !has_failed,
                "PostgreSQL did not start: {}",
                fs::read_to_string(&log_path).unwrap_or_default()
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn create(programs: PathBuf, settings: Vec<String>) -> Self {
        let folder = tempfile::tempdir().expect("the temporary folder is writable");
        if owner(folder.path()) == 0 {
            chown(folder.path(), Some(UNPRIVILEGED_ID), Some(UNPRIVILEGED_ID))
                .expect("root can change the owner");
        }

        Self { programs, folder, settings, process: None }
    }

    /// Returns a program of PostgreSQL that works on this server, whatever the environment of the test contains.
    fn command(&self, program: &str) -> Command {
        let folder = self.folder.path();

        let mut command = Command::new(self.programs.join(program));
        command.current_dir(folder).stdin(Stdio::null()).env_clear();
        command.env("PGDATA", folder.join("data")).env("PGHOST", folder).env("PGUSER", "postgres");
        if owner(folder) == UNPRIVILEGED_ID {
            command.uid(UNPRIVILEGED_ID).gid(UNPRIVILEGED_ID);
        }

        command
    }
}

impl Drop for TestPostgres {
    fn drop(&mut self) {
        self.crash();
    }
}

/// Returns the folder of the server's programs. Debian does not put them on the `PATH`.
fn find_programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let debian = versions.map(|version| version.path().join("bin"));
    let path = env::var_os("PATH").unwrap_or_default();

    debian.chain(env::split_paths(&path)).find(|folder| folder.join("postgres").is_file())
}

fn owner(path: &Path) -> u32 {
    fs::metadata(path).expect("the folder exists").uid()
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("PostgreSQL is installed");
    assert!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));

    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}
