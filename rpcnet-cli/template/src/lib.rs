//! The services, and the wiring that development, tests and production share.

mod access;
mod cards;
mod catalog;
mod orders;
mod payment;

use rpcnet_app::prelude::*;

pub use cards::CardProvider;

/// Returns an app with the components that `settings` selects, or with all of them.
pub async fn wire(settings: AppBuilder) -> rpcnet::Result<App> {
    wire_with(settings, CardProvider::default()).await
}

/// Like [`wire`], with the parts that a test replaces.
pub async fn wire_with(settings: AppBuilder, cards: CardProvider) -> rpcnet::Result<App> {
    let app = access::bind(settings).await?;

    let app = app.component("orders", orders::wire).await?;
    let app = app.component("payment", |app| payment::wire(app, cards)).await?;
    Ok(app)
}
