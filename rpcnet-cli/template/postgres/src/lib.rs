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

    // During a deployment or after a rollback, the database has migrations that this version lacks.
    sqlx::migrate!().set_ignore_missing(true).run(store.pool()).await?;

    let app = app.component("orders", orders::wire).await?;
    let app = app.component("payment", |app| payment::wire(app, cards)).await?;
    let app = app.component("web", |app| web::wire(app, web_address)).await?;
    Ok(app)
}
