//! The example code of the chapter on background work.

use std::{io, sync::Arc};

use axum::{Router, routing::post};
use rpcnet_app::{App, AppBuilder};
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

fn with_router(app: App, listener: TcpListener, router: Router) -> App {
    // ANCHOR: serve
    app.serve(|stop| axum::serve(listener, router).with_graceful_shutdown(stop))
    // ANCHOR_END: serve
}

pub(crate) fn discard_logs() {
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
}

/// Returns the default settings of an app that prints no logs.
pub(crate) fn settings() -> AppBuilder {
    discard_logs();
    App::from_vars([("RPCNET_LABEL", "shop")]).expect("the label is valid")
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
