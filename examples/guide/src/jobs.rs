//! The example code of the chapter on background work.

use std::{io, sync::Arc, time::Duration};

use axum::{Router, routing::post};
use rpcnet_app::prelude::*;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Mutex, mpsc},
};

#[derive(Clone, Default)]
struct Database(Arc<Mutex<Vec<String>>>);

impl Database {
    async fn insert(&self, batch: Vec<String>) -> io::Result<()> {
        self.0.lock().await.extend(batch);
        Ok(())
    }

    async fn remove_expired(&self) {
        self.0.lock().await.retain(|event| event != "expired");
    }
}

// ANCHOR: job
fn with_batch_writer(app: App, mut events: mpsc::Receiver<String>, database: Database) -> App {
    app.job(|mut stop| async move {
        loop {
            let mut batch = Vec::new();
            tokio::select! {
                biased; // `stop` counts only when the queue is empty
                1.. = events.recv_many(&mut batch, 100) => database.insert(batch).await?,
                () = &mut stop => return Ok(()),
            }
        }
    })
}
// ANCHOR_END: job

// ANCHOR: serve
fn with_router(app: App, listener: TcpListener, router: Router) -> App {
    app.serve(|stop| axum::serve(listener, router).with_graceful_shutdown(stop))
}
// ANCHOR_END: serve

// ANCHOR: task
fn with_cleanup(app: App, database: Database) -> App {
    app.task(async move {
        let mut minutes = tokio::time::interval(Duration::from_secs(60));
        loop {
            minutes.tick().await;
            database.remove_expired().await;
        }
    })
}
// ANCHOR_END: task

#[rpc_trait]
trait Clicks {
    async fn record(&self, page: String) -> rpcnet::Result<()>;
}

// ANCHOR: handler
struct ClickService {
    writer: mpsc::Sender<String>,
}

impl Clicks for ClickService {
    async fn record(&self, page: String) -> rpcnet::Result<()> {
        Ok(self.writer.send(page).await?) // waits while the queue is full
    }
}

async fn run(database: Database) -> rpcnet::Result<()> {
    let (writer, events) = mpsc::channel(1_000);
    let app = with_batch_writer(App::from_env()?.bind().await?, events, database);

    app.service(ClicksServer::new(ClickService { writer })).run().await?;
    Ok(())
}
// ANCHOR_END: handler

#[expect(dead_code, reason = "it reads the environment")]
async fn main() -> rpcnet::Result<()> {
    run(Database::default()).await
}

pub(crate) fn discard_logs() {
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
}

/// Returns the default settings of an app that prints no logs.
pub(crate) fn settings() -> AppBuilder {
    discard_logs();
    App::from_vars([("RPCNET_LABEL", "shop")]).expect("the label is valid")
}

/// Returns the settings of an app with tokens, which counts as deployed.
pub(crate) fn deployed_settings() -> AppBuilder {
    discard_logs();
    let vars =
        [("RPCNET_LABEL", "shop"), ("RPCNET_CLUSTER", "rpcnet"), ("RPCNET_STORE", "memory?window=5min")];
    App::from_vars(vars).expect("the variables are valid")
}

#[tokio::test]
async fn the_writer_stores_the_event_of_the_last_request() -> rpcnet::Result<()> {
    let (database, (sender, events)) = (Database::default(), mpsc::channel(1_000));
    let click = move || async move { sender.send("click".to_owned()).await.expect("the writer runs") };
    let listener = TcpListener::bind("127.0.0.1:0").await?;

    let mut browser = TcpStream::connect(listener.local_addr()?).await?;
    browser.write_all(b"POST /click HTTP/1.0\r\n\r\n").await?;

    let app = with_batch_writer(settings().join().await?, events, database.clone());
    let app = with_router(app, listener, Router::new().route("/click", post(click)));
    app.run_until(async { drop(browser.read_u8().await) }).await?;

    assert_eq!(*database.0.lock().await, ["click"]);
    Ok(())
}

#[tokio::test]
async fn the_cleanup_runs_until_the_shutdown() -> rpcnet::Result<()> {
    let database = Database::default();
    database.insert(vec!["expired".to_owned()]).await?;

    let cleaned = async {
        while !database.0.lock().await.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let app = with_cleanup(settings().join().await?, database.clone());
    tokio::time::timeout(Duration::from_secs(60), app.run_until(cleaned)).await??;
    Ok(())
}
