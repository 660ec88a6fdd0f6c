//! A system of four components, in one process and in several.

use super::*;

#[rpc_trait]
trait Catalog {
    #[rpc(read)]
    async fn products(&self) -> rpcnet::Result<Streaming<String>>;
    #[rpc(read)]
    async fn price(&self, product: String) -> rpcnet::Result<usize>;
    async fn count_view(&self, product: String) -> rpcnet::Result<()>;
}

struct CatalogService {
    products: Arc<OnceLock<Vec<String>>>,
    views: mpsc::UnboundedSender<String>,
}

impl Catalog for CatalogService {
    async fn products(&self) -> rpcnet::Result<Streaming<String>> {
        Ok(Streaming::iter(self.products.get().ok_or("called before it is ready")?.clone()))
    }

    async fn price(&self, product: String) -> rpcnet::Result<usize> {
        self.products.get().ok_or("called before it is ready")?;
        Ok(product.len())
    }

    async fn count_view(&self, product: String) -> rpcnet::Result<()> {
        Ok(self.views.send(product)?)
    }
}

/// Loads for longer than the `ready_timeout` of its callers, and archives the views when it stops.
fn catalog(app: App) -> App {
    let (archive, products) = (ArchiveClient::new(app.client()), Arc::default());
    let (views, mut viewed) = mpsc::unbounded_channel();

    let at_start = archive.clone();
    let app = load(app, &products, async move {
        sleep(3 * SECOND).await;
        at_start.append(Uuid::from_u128(1), "catalog has loaded".to_owned()).await?;
        Ok(vec!["lamp".to_owned(), "table".to_owned()])
    });

    app.service(CatalogServer::new(CatalogService { products, views })).job(|stop| async move {
        stop.await;
        let viewed = Vec::from_iter(std::iter::from_fn(|| viewed.try_recv().ok()));
        Ok(archive.append(Uuid::from_u128(2), format!("viewed {}", viewed.join(" and "))).await?)
    })
}

#[rpc_trait]
trait Search {
    async fn find(&self, prefix: String) -> rpcnet::Result<usize>;
}

struct SearchService {
    index: Arc<OnceLock<Vec<String>>>,
    catalog: CatalogClient<ResilientClient>,
    hits: mpsc::UnboundedSender<String>,
}

impl Search for SearchService {
    async fn find(&self, prefix: String) -> rpcnet::Result<usize> {
        let index = self.index.get().ok_or("called before it is ready")?;
        let Some(product) = index.iter().find(|product| product.starts_with(&prefix)) else { return Ok(0) };

        self.hits.send(product.clone())?;
        Ok(self.catalog.price(product.clone()).await?)
    }
}

/// Loads its index from the catalog, and passes its hits there when it stops.
fn search(app: App) -> App {
    let (catalog, index) = (CatalogClient::new(app.client()), Arc::default());
    let (hits, mut found) = mpsc::unbounded_channel();
    let service = SearchService { index: Arc::clone(&index), catalog: catalog.clone(), hits };

    let at_start = catalog.clone();
    let app = load(app, &index, async move {
        let (mut products, mut index) = (at_start.products().await?, Vec::new());
        while let Some(product) = products.next().await {
            index.push(product?);
        }
        Ok(index)
    });

    app.service(SearchServer::new(service)).job(|stop| async move {
        stop.await;
        while let Ok(product) = found.try_recv() {
            catalog.count_view(product).await?;
        }
        Ok(())
    })
}

/// Has no service. It searches in its check, in a task, and when it stops.
fn front(app: App, log: Log) -> App {
    let search = SearchClient::new(app.client());
    let (in_check, in_task, task_log) = (search.clone(), search.clone(), Arc::clone(&log));

    app.ready_when("search", move || {
        let search = in_check.clone();
        async move { search.find("nothing".to_owned()).await.map(drop) }
    })
    .task(async move {
        let price = in_task.find("la".to_owned()).await.unwrap();
        task_log.lock().push(format!("a lamp costs {price}"));
    })
    .job(|stop| async move {
        stop.await;
        let price = search.find("ta".to_owned()).await?;
        log.lock().push(format!("a table costs {price}"));
        Ok(())
    })
}

async fn wire(settings: AppBuilder, log: Log) -> rpcnet::Result<App> {
    let app = add(settings.bind().await?, "front", |app| front(app, Arc::clone(&log))).await?;
    let app = add(app, "catalog", catalog).await?;
    let app = add(app, "search", search).await?;
    add(app, "archive", |app| archive(app, log)).await
}

/// Starts all processes at once, and stops them in the given order.
async fn run(seed: u64, processes: &[&[&'static str]]) -> rpcnet::Result<Vec<String>> {
    let (cluster, log) = (TestCluster::new(seed), Log::default());

    let mut apps = Vec::new();
    for names in processes {
        let app = cluster.app(&names.join("+"));
        apps.push(app.spawn(|settings| wire(settings.components(names.to_vec()), Arc::clone(&log)))?);
    }
    for app in &apps {
        app.ready().await?;
    }

    sleep(10 * SECOND).await;
    for app in &apps {
        assert_eq!(app.drain().await?.calls_aborted, 0);
    }
    Ok(log.lock().clone())
}

#[test]
fn four_components_have_the_same_result_as_one_process_as_four_and_as_two_pairs() {
    discard_other_logs();
    let expected = ["a lamp costs 4", "a table costs 5", "catalog has loaded", "viewed lamp and table"];

    let layouts: [&[&[&str]]; _] = [
        &[&["front", "search", "catalog", "archive"]],
        &[&["front"], &["search"], &["catalog"], &["archive"]],
        &[&["front", "search"], &["catalog", "archive"]],
    ];
    for_each_seed(0..4, |seed| async move {
        for layout in layouts {
            assert_eq!(run(seed, layout).await, Ok(expected.map(str::to_owned).to_vec()), "{layout:?}");
        }
    });
}
