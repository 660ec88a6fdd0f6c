//! Signals for a worker in its own process.

use std::{
    io::{BufRead, BufReader, Lines},
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use rpcnet::prelude::*;
use rpcnet_app::App;
use rpcnet_cluster::NodeState;
use rpcnet_postgres::{PostgresSettings, PostgresStore};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::*;

#[rpc_trait]
trait Reports {
    #[rpc(blocking, timeout = "1h")]
    fn render(&self) -> rpcnet::Result<()>;
}

struct Renderer;

impl Reports for Renderer {
    fn render(&self) -> rpcnet::Result<()> {
        println!("rendering");
        std::thread::sleep(Duration::from_secs(100));
        Ok(())
    }
}

#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn as_child_process() {
    let Ok(kind) = std::env::var("TEST_PROGRAM") else { return };
    if kind == "store_first" || kind == "muted" {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("postgres://bank@localhost/bank?host={}", folder.path().display());

        let muted = (kind == "muted").then(|| tracing::dispatcher::set_default(&tracing::Dispatch::none()));
        PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap_err();
        let _app = App::from_env().unwrap().bind().await.unwrap();

        drop(muted);
        return tracing::info!("an event of the program");
    }

    let settings = App::from_env().unwrap();
    let app = if kind == "loading" { settings.handle_signals() } else { settings }.bind().await.unwrap();
    app.node().joined().await;

    if kind == "loading" {
        println!("\nstarted");
        return std::future::pending().await;
    }
    app.service(ReportsServer::new(Renderer)).task(async { println!("\nstarted") }).run().await.unwrap();

    // The runtime waits for this after the end of the function.
    let (started, has_started) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        started.send(()).unwrap();
        std::thread::sleep(Duration::from_secs(2));
        println!("cleaned up");
    });
    has_started.await.unwrap();
}

#[test]
fn an_app_prints_logs_after_a_store_has_connected_unless_the_program_has_turned_them_off() {
    for (kind, has_logs) in [("store_first", true), ("muted", false)] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["signals::as_child_process", "--exact", "--ignored", "--nocapture"]);
        let output = command.env_clear().env("TEST_PROGRAM", kind).output().unwrap();

        let logs = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{kind}: {logs}");
        assert_eq!(logs.contains("an event of the program"), has_logs, "{kind}: {logs}");
    }
}

/// A process that ends with the test, and a node that observes it.
struct TestProcess {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    observer: App,
}

impl TestProcess {
    async fn start(kind: &str, drain_seconds: &str) -> Self {
        let observer = app(&[]).join().await.unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["signals::as_child_process", "--exact", "--ignored", "--nocapture"]);
        command.env_clear().env("TEST_PROGRAM", kind).env("RPCNET_DRAIN_SECONDS", drain_seconds);
        command.env("RPCNET_SEEDS", observer.node().local_addr().to_string());

        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut process = Self { child, lines, observer };
        process.wait_for_line("started");
        process
    }

    async fn start_rendering(drain_seconds: &str) -> Self {
        let mut process = Self::start("serving", drain_seconds).await;
        let reports = ReportsClient::new(patient(&process.observer.client()));
        tokio::spawn(async move { reports.render().await });

        process.wait_for_line("rendering");
        process
    }

    fn wait_for_line(&mut self, wanted: &str) {
        assert!(tokio::task::block_in_place(|| self.lines.any(|line| line.unwrap() == wanted)));
    }

    /// Sends the signal until the process has ended. Returns its exit status, and its state at the observer.
    async fn stop(&mut self, signal: Signal) -> (Option<i32>, NodeState) {
        wait_until(async || {
            let has_ended = self.child.try_wait().unwrap().is_some();
            has_ended || kill_process(Pid::from_child(&self.child), signal).is_err()
        })
        .await;

        let node = self.observer.node().clone();
        wait_until(async || node.visible_nodes().len() == 1).await;
        let other = node.members().await.into_iter().find(|member| member.node.id != node.local_node_id());
        (self.child.wait().unwrap().code(), other.unwrap().state)
    }
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_second_ctrl_c_ends_the_drain() {
    let mut process = TestProcess::start_rendering("3600").await;
    assert_eq!(process.stop(Signal::INT).await, (Some(130), NodeState::Left));
}

/// The repeated SIGTERM must not end the drain, which would have the status 143.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_blocking_method_keeps_the_process_only_for_the_documented_time() {
    let mut process = TestProcess::start_rendering("0").await;
    assert_eq!(process.stop(Signal::TERM).await, (Some(1), NodeState::Left));
    process.wait_for_line("cleaned up");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sigterm_before_run_leaves_the_cluster() {
    let mut process = TestProcess::start("loading", "20").await;
    assert_eq!(process.stop(Signal::TERM).await, (Some(143), NodeState::Left));
}
