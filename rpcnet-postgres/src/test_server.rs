//! Starts a real PostgreSQL for the tests of this repository. Not part of the API.

use std::{
    env,
    fs::{self, File},
    mem,
    net::TcpListener,
    os::unix::{
        fs::{MetadataExt, PermissionsExt, chown, symlink},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

/// The id of the unprivileged user and group of Linux. PostgreSQL refuses to run as root.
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
    /// Contains the link `primary` to the folder of the server, which a failover changes.
    address: TempDir,
    port: u16,
    settings: Vec<String>,
    process: Option<Child>,
}

impl TestPostgres {
    /// Starts a server. Its test needs the attribute `#[ignore = "needs PostgreSQL"]`.
    pub fn spawn() -> Self {
        Self::spawn_with(&[])
    }

    /// Starts a server with further settings, such as `fsync=on`.
    pub fn spawn_with(settings: &[&str]) -> Self {
        let programs = find_programs().expect("PostgreSQL is missing: install the package `postgresql`");

        let mut server = Self::create(programs, settings.iter().map(|&setting| setting.to_owned()).collect());
        run(server.command("initdb").args([
            "--auth=trust",
            "--username=postgres",
            "--no-sync",
            "--no-locale",
            "--encoding=UTF8",
        ]));
        server.start_again();
        server
    }

    /// Returns the URL of the database `postgres` for its superuser.
    pub fn url(&self) -> String {
        format!(
            "postgres://postgres@localhost:{}/postgres?host={}",
            self.port,
            self.socket_folder().display()
        )
    }

    /// Returns the folder of the Unix socket.
    pub fn socket_folder(&self) -> PathBuf {
        self.address.path().join("primary")
    }

    /// Returns the path of the Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.socket_folder().join(format!(".s.PGSQL.{}", self.port))
    }

    /// Restarts the server with a port on loopback, which requires TLS and a password. Returns the port, which a further call keeps.
    pub fn listen_with_tls(&mut self, certificate_pem: &str, key_pem: &str) -> u16 {
        self.crash();

        let rules = "local all all trust\nhostssl all all 127.0.0.1/32 scram-sha-256\n";
        for (name, text) in [("server.crt", certificate_pem), ("server.key", key_pem), ("pg_hba.conf", rules)]
        {
            let path = self.folder.path().join("data").join(name);
            fs::write(&path, text).expect("the folder is writable");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("the file exists");
            give_to_server(&path);
        }

        if !self.settings.iter().any(|setting| setting == "ssl=on") {
            let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
            self.port = free.expect("loopback has a free port").port();
            self.settings.extend(["ssl=on", "listen_addresses=127.0.0.1"].map(str::to_owned));
        }
        self.start_again();
        self.port
    }

    /// Starts an asynchronous standby of this server.
    pub fn start_standby(&self) -> Self {
        let mut standby = Self::create(self.programs.clone(), self.settings.clone());
        let mut backup = self.command("pg_basebackup");
        run(backup
            .args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "-D"])
            .arg(standby.folder.path().join("data")));
        standby.start_again();
        standby
    }

    /// Lets each further commit wait for the standby.
    pub fn require_standby(&self) {
        self.sql("ALTER SYSTEM SET synchronous_standby_names = '*'");
        self.sql("SELECT pg_reload_conf()");
        let deadline = Instant::now() + START_TIMEOUT;
        while self.sql("SELECT sync_state FROM pg_stat_replication") != "sync" {
            assert!(Instant::now() < deadline, "the standby does not follow");
        }

        // This commit waits until the standby has all earlier ones.
        thread::sleep(Duration::from_millis(200));
        self.sql("SELECT pg_logical_emit_message(true, 'test', '')");
    }

    /// Adds a synchronous standby, crashes the primary, and promotes the standby.
    pub fn fail_over(&mut self) {
        let standby = self.start_standby();
        self.require_standby();
        self.crash();
        self.replace_by(standby);
    }

    /// Promotes a standby while the primary keeps running, read-only and with its sessions, as a planned maintenance does. Returns
    /// the former primary.
    pub fn switch_over(&mut self) -> Self {
        let standby = self.start_standby();
        self.require_standby();
        self.sql("ALTER SYSTEM SET default_transaction_read_only = on");
        self.sql("SELECT pg_reload_conf()");

        // Transactions that began earlier can still write. They must reach the standby.
        let deadline = Instant::now() + START_TIMEOUT;
        let writers = "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL";
        thread::sleep(Duration::from_millis(200));
        while self.sql(writers) != "0" {
            assert!(Instant::now() < deadline, "a transaction does not end");
        }
        self.replace_by(standby)
    }

    /// Promotes a standby, and returns the former primary. The URL stays the same, and leads to the standby while that is still
    /// read-only.
    pub fn replace_by(&mut self, mut standby: Self) -> Self {
        mem::swap(&mut self.folder, &mut standby.folder);
        mem::swap(&mut self.process, &mut standby.process);
        self.link_primary();
        standby.link_primary();

        thread::sleep(Duration::from_millis(200));
        self.promote();
        standby
    }

    /// Makes this standby a primary.
    pub fn promote(&self) {
        run(self.command("pg_ctl").arg("promote"));
    }

    /// Returns a command that runs as the user of the server, in the server's folder.
    pub fn unprivileged(&self, program: impl AsRef<Path>) -> Command {
        let folder = self.folder.path();

        let mut command = Command::new(program.as_ref());
        command.current_dir(folder).stdin(Stdio::null()).env_clear();
        if owner(folder) == UNPRIVILEGED_ID {
            command.uid(UNPRIVILEGED_ID).gid(UNPRIVILEGED_ID);
        }
        command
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
        let defaults = [
            "listen_addresses=",
            "fsync=off",
            "shared_buffers=32MB",
            "dynamic_shared_memory_type=mmap",
            "password_encryption=scram-sha-256",
        ];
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
        let [folder, address] =
            [(); 2].map(|()| tempfile::tempdir().expect("the temporary folder is writable"));
        give_to_server(folder.path());
        give_to_server(address.path());

        let server = Self { programs, folder, address, port: 5432, settings, process: None };
        server.link_primary();
        server
    }

    fn link_primary(&self) {
        let next = self.address.path().join("next");
        symlink(self.folder.path(), &next)
            .and_then(|()| fs::rename(next, self.socket_folder()))
            .expect("the folder is writable");
    }

    /// Returns a program of PostgreSQL that works on this server, whatever the environment of the test contains.
    fn command(&self, program: &str) -> Command {
        let folder = self.folder.path();

        let mut command = self.unprivileged(self.programs.join(program));
        command.env("PGDATA", folder.join("data")).env("PGHOST", folder).env("PGUSER", "postgres");
        command.env("PGPORT", self.port.to_string());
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
    if let Some(folder) = env::var_os("RPCNET_TEST_POSTGRES") {
        return Some(folder.into());
    }

    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let debian = versions.map(|version| version.path().join("bin"));
    let path = env::var_os("PATH").unwrap_or_default();

    debian.chain(env::split_paths(&path)).find(|folder| folder.join("postgres").is_file())
}

fn give_to_server(path: &Path) {
    if owner(path) == 0 {
        chown(path, Some(UNPRIVILEGED_ID), Some(UNPRIVILEGED_ID)).expect("root can change the owner");
    }
}

fn owner(path: &Path) -> u32 {
    fs::metadata(path).expect("the folder exists").uid()
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("PostgreSQL is installed");
    assert!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));

    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}
