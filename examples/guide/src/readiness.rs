//! The example code of the chapter on readiness.

use std::{io, time::Duration};

use rpcnet_app::App;

#[derive(Clone)]
struct Database;

impl Database {
    async fn ping(&self) -> io::Result<()> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

fn with_check(app: App, database: Database) -> App {
    // ANCHOR: check
    app.ready_when("database", move || {
        let database = database.clone();
        async move { database.ping().await }
    })
    // ANCHOR_END: check
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_makes_the_node_not_ready() -> rpcnet::Result<()> {
    let app = crate::jobs::settings().join().await?;
    let node = app.node().clone();

    with_check(app, Database).run_until(tokio::time::sleep(Duration::from_secs(1))).await?;
    assert_eq!(node.not_ready_reason().as_deref(), Some("database: connection refused"));
    Ok(())
}
