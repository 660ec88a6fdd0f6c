//! The example code of the chapter on components.

use std::{
    future,
    sync::{Arc, OnceLock},
};

use rpcnet_app::prelude::*;

#[rpc_trait]
trait Catalog {
    #[rpc(read)]
    async fn products(&self) -> rpcnet::Result<Vec<String>>;
}

struct CatalogService;

impl Catalog for CatalogService {
    async fn products(&self) -> rpcnet::Result<Vec<String>> {
        Ok(vec!["lamp".to_owned(), "table".to_owned()])
    }
}

#[rpc_trait]
trait Search {
    #[rpc(read)]
    async fn has(&self, product: String) -> rpcnet::Result<bool>;
}

struct SearchService {
    index: Arc<OnceLock<Vec<String>>>,
}

impl Search for SearchService {
    async fn has(&self, product: String) -> rpcnet::Result<bool> {
        Ok(self.index.get().ok_or("no index")?.contains(&product))
    }
}

// ANCHOR: wire
async fn wire(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings.bind().await?;
    let app = app.component("catalog", catalog).await?;
    app.component("search", search).await
}

async fn catalog(app: App) -> rpcnet::Result<App> {
    Ok(app.service(CatalogServer::new(CatalogService)))
}

async fn search(app: App) -> rpcnet::Result<App> {
    let catalog = CatalogClient::new(app.channel());
    let index = Arc::new(OnceLock::new());
    let (loading, loaded) = (Arc::clone(&index), Arc::clone(&index));

    let app = app.job(|stop| async move {
        tokio::select! {
            products = catalog.products() => drop(loading.set(products?)),
            () = stop => {}
        }
        Ok(())
    });
    let app = app.ready_when("index", move || future::ready(loaded.get().map(drop).ok_or("still loading")));
    Ok(app.service(SearchServer::new(SearchService { index })))
}
// ANCHOR_END: wire

#[tokio::test(start_paused = true)]
async fn the_search_loads_its_index_in_one_process() -> rpcnet::Result<()> {
    crate::jobs::discard_logs();
    let shop = TestCluster::new(1).app("shop").start(wire).await?;

    assert!(SearchClient::new(shop.client()).has("lamp".to_owned()).await?);
    Ok(())
}
