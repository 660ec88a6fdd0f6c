//! A healthy system is silent.

use std::time::Duration;

use rpcnet::{
    Executed, Reason, Status,
    metrics::{Side, call_durations},
    prelude::*,
};
use rpcnet_app::{
    AppBuilder,
    testkit::{TestCluster, TestClusterExt},
};
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// A few dozen, for four processes together.
const LINES_PER_HOUR_MAX: usize = 48;

#[derive(Debug, Serialize, Deserialize)]
enum MailboxError {
    NotFound(u64),
    Corrupt,
}

#[rpc_trait]
trait Mailbox {
    #[rpc(read)]
    async fn open(&self, number: u64) -> Result<(), MailboxError> {
        Err(if number == 0 { MailboxError::Corrupt } else { MailboxError::NotFound(number) })
    }

    /// A long poll.
    #[rpc(read, timeout = "30s")]
    async fn wait(&self) -> rpcnet::Result<()> {
        sleep(25 * SECOND).await;
        Ok(())
    }

    /// A subscription.
    #[rpc(read, timeout = "20s")]
    async fn follow(&self, mails: u8) -> rpcnet::Result<Streaming<u8>> {
        let (sender, items) = Streaming::channel(8);
        for mail in 0..mails {
            sender.send(mail).await?;
        }
        tokio::spawn(async move { sender.closed().await });
        Ok(items)
    }

    /// Another subscription, because the tests share the metrics of the process.
    #[rpc(read, timeout = "20s")]
    async fn watch(&self) -> rpcnet::Result<Streaming<u8>> {
        let (sender, items) = Streaming::channel(1);
        tokio::spawn(async move { sender.closed().await });
        Ok(items)
    }

    #[rpc(read, timeout = "20s")]
    async fn search(&self) -> rpcnet::Result<Streaming<u8>> {
        let (sender, items) = Streaming::channel(1);
        sender.fail(Status::new(Reason::DeadlineExceeded, Executed::Yes, "the index has not responded"));
        Ok(items)
    }

    #[rpc(read, timeout = "20s")]
    async fn export(&self) -> rpcnet::Result<Streaming<u8>> {
        std::future::pending().await
    }
}

struct Post;

impl Mailbox for Post {}

type Client = MailboxClient<ResilientClient>;

/// Starts three workers, and an app that starts `calls` one second after this function has returned.
async fn start<F>(calls: impl FnOnce(Client) -> F + Send + 'static) -> (TestCluster, Client)
where
    F: Future<Output = ()> + Send + 'static,
{
    discard_other_logs();
    let cluster = TestCluster::new(7);
    for label in ["mail-1", "mail-2", "mail-3"] {
        let worker = async |settings: AppBuilder| {
            settings.bind().await.map(|app| app.service(MailboxServer::new(Post)))
        };
        cluster.app(label).start(worker).await.unwrap();
    }

    let web = async |settings: AppBuilder| {
        let app = settings.join().await?;
        let calls = calls(MailboxClient::new(app.client()));
        rpcnet::Result::<_>::Ok(app.task(async {
            sleep(10 * SECOND).await;
            calls.await;
        }))
    };
    let web = cluster.app("web").start(web).await.unwrap();
    sleep(9 * SECOND).await;
    (cluster, MailboxClient::new(web.client()))
}

#[track_caller]
fn assert_quiet(log: &Warnings) {
    let lines = log.lines_with("rpcnet");
    println!("{} lines", lines.len());
    assert!(lines.len() <= LINES_PER_HOUR_MAX, "{} lines: {:#?}", lines.len(), &lines[..LINES_PER_HOUR_MAX]);
}

/// Returns the outcomes of a method in the metrics.
fn outcomes(side: Side, method: &str) -> Vec<&'static str> {
    let histograms = call_durations(side).into_iter().filter(|calls| &*calls.method == method);
    histograms.map(|calls| calls.status_code).collect()
}

#[tokio::test(start_paused = true)]
async fn a_steady_error_has_a_few_lines_per_hour_and_a_new_one_appears_at_once() {
    let (_cluster, mailbox) = start(async |mailbox| {
        for number in 1.. {
            mailbox.open(number).await.unwrap_err();
            sleep(SECOND / 5).await;
        }
    })
    .await;

    let log = Warnings::with_level(tracing::Level::INFO);
    sleep(SECOND + SECOND / 10).await;
    assert_contains(log.text(), &["Mailbox/open", "NotFound(1)"]);

    sleep(HOUR).await;
    assert_quiet(&log);

    mailbox.open(0).await.unwrap_err();
    assert_eq!(log.lines_with("Corrupt").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn long_polls_have_a_few_lines_per_hour() {
    let _cluster = start(async |mailbox| {
        let poll = async |delay| {
            sleep(delay * SECOND).await;
            loop {
                mailbox.wait().await.unwrap();
            }
        };
        tokio::join!(poll(0), poll(4), poll(8), poll(12), poll(16), poll(20));
    })
    .await;

    let log = Warnings::with_level(tracing::Level::INFO);
    sleep(HOUR).await;
    assert_quiet(&log);
    assert_eq!(outcomes(Side::Server, "Mailbox/wait"), ["OK"]);
}

/// The alerts for errors count each outcome except `OK`, `APP_ERROR` and `CANCELLED`.
#[tokio::test(start_paused = true)]
async fn a_subscription_that_ends_at_its_deadline_is_no_error() {
    let (_cluster, mailbox) = start(async |_| ()).await;
    let log = Warnings::with_level(tracing::Level::INFO);

    for mails in [0, 3].repeat(10) {
        let mut items = mailbox.follow(mails).await.unwrap();
        for _ in 0..mails {
            items.next().await.unwrap().unwrap();
        }
        assert_eq!(items.next().await.unwrap().unwrap_err().reason(), Reason::DeadlineExceeded);
    }
    sleep(SECOND).await;

    for side in [Side::Server, Side::Client] {
        assert_eq!(outcomes(side, "Mailbox/follow"), ["OK"], "{side:?}");
    }
    assert_contains(log.lines_with("Mailbox/follow").concat(), &["stream has reached its deadline"]);
}

#[tokio::test(start_paused = true)]
async fn subscriptions_eject_no_worker_and_are_no_finding_of_why() {
    let (cluster, mailbox) = start(async |_| ()).await;
    let (log, operator) = (Warnings::capture(), cluster.app("operator").connect().await.unwrap().client());

    tokio::spawn(async move {
        loop {
            let mut items = mailbox.watch().await.unwrap();
            tokio::spawn(async move { items.next().await });
            sleep(SECOND / 10).await;
        }
    });
    sleep(120 * SECOND).await;

    assert_eq!(log.lines_with("ejected"), [""; 0]);
    let answer = operator.why("Mailbox/watch").await;
    assert!(!answer.contains("calls to Mailbox/watch"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn a_worker_logs_the_last_count_of_an_error_that_has_ended() {
    let (cluster, _) = start(async |_| ()).await;
    let worker =
        async |settings: AppBuilder| settings.bind().await.map(|app| app.service(MailboxServer::new(Post)));
    let worker = cluster.app("mail-4").start(worker).await.unwrap();

    let host = cluster.network().host(std::net::Ipv4Addr::new(10, 9, 0, 1));
    let mailbox = MailboxClient::new(Channel::builder(worker.rpc_addr()).transport(host).connect_lazy());
    let log = Warnings::with_level(tracing::Level::INFO);

    for _ in 0..5 {
        mailbox.open(0).await.unwrap_err();
    }
    sleep(HOUR / 4 + 60 * SECOND).await;
    assert_contains(log.lines_with("has ended").concat(), &["Mailbox/open", "Corrupt", "suppressed=4"]);

    for _ in 0..3 {
        mailbox.open(0).await.unwrap_err();
    }
    assert_eq!(log.lines_with("handler returned").len(), 2);

    worker.drain().await.unwrap();
    assert_contains(log.lines_with("has ended").concat(), &["suppressed=2"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_never_starts_or_whose_dependency_times_out_is_an_error() {
    let (_cluster, mailbox) = start(async |_| ()).await;

    mailbox.search().await.unwrap().next().await.unwrap().unwrap_err();
    assert!(mailbox.export().await.is_err());
    sleep(SECOND).await;

    for side in [Side::Server, Side::Client] {
        assert_eq!(outcomes(side, "Mailbox/search"), ["OK", "STREAM_ERROR"], "{side:?}");
        assert!(outcomes(side, "Mailbox/export").contains(&"DEADLINE_EXCEEDED"), "{side:?}");
    }
}
