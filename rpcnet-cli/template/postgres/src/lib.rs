//! The services, and the wiring that development, tests and production share.

#[path = "../../src/access.rs"]
mod access;
mod cards;
#[path = "../../src/catalog.rs"]
mod catalog;
mod orders;
#[path = "../../src/payment.rs"]
mod payment;
mod web;

use rpcnet_app::prelude::*;
use sqlx::PgPool;
use tokio::{runtime::Handle, task::spawn_blocking};

use cards::CardProvider;
pub use web::router;

/// Returns an app with the components that `settings` selects, or with all of them.
pub async fn wire(settings: AppBuilder) -> rpcnet::Result<App> {
    let web_address = std::env::var("WEB_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    wire_with(settings, &web_address).await
}

/// Like [`wire`], with the parts that a test replaces.
pub async fn wire_with(settings: AppBuilder, web_address: &str) -> rpcnet::Result<App> {
    let app = access::bind(settings).await?;
    let store = app.postgres_store()?;
    let cards = CardProvider { pool: store.pool().clone() };
    store.check_pool().await?;
    migrate(store.pool()).await?;

    let app = app.component("orders", orders::wire).await?;
    let app = app.component("payment", |app| payment::wire(app, cards)).await?;
    let app = app.component("web", |app| web::wire(app, web_address)).await?;
    Ok(app)
}

/// Applies the new migrations, in one worker at a time.
async fn migrate(pool: &PgPool) -> rpcnet::Result<()> {
    // The lock of sqlx belongs to a session, so PgBouncer could keep it forever. And while a
    // migration waits for a table, the queries of the running workers wait behind it.
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(1);
        SET LOCAL lock_timeout = '2s'";
    let mut transaction = pool.begin_with(begin).await?;

    // During a deployment or after a rollback, the database has migrations that this version lacks.
    let mut migrator = sqlx::migrate!();
    migrator.set_ignore_missing(true).set_locking(false);

    // With a transaction, the future of `run` is not `Send`, so it stays on one thread.
    let run =
        move || Handle::current().block_on(migrator.run(&mut transaction)).map(|()| transaction);
    let transaction = spawn_blocking(run).await?.map_err(|error| {
        let hint = "if a right is missing, grant USAGE and CREATE on the schema public";
        format!("cannot migrate the database: {error} ({hint})")
    })?;
    Ok(transaction.commit().await?)
}
