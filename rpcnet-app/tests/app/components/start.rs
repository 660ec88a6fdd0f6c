//! Components that call each other before their worker is ready.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use axum::{body::Body, http::Request};
use rpcnet::Channel;
use tower::Service;

use super::*;

/// `search` loads the count from `catalog`, and then continues for `load_time`.
async fn wire(settings: AppBuilder, index: Arc<OnceLock<u32>>, load_time: Duration) -> rpcnet::Result<App> {
    let search = |app: App| {
        let catalog = InventoryClient::new(app.channel());
        let app = app.service(OrdersServer::new(Desk(catalog.clone())));
        load_for(load(app, &index, async move { Ok(catalog.count().await?) }), load_time)
    };

    let app = add(settings.bind().await?, "search", search).await?;
    add(app, "catalog", |app| app.service(InventoryServer::new(Stock(3)))).await
}

fn spawn(app: rpcnet_app::testkit::TestAppBuilder, load_time: Duration) -> (TestApp, Arc<OnceLock<u32>>) {
    let index = Arc::<OnceLock<u32>>::default();
    let app = app.spawn(|settings| {
        wire(settings.with_http(|http| Ok(http.allow_anonymous())), Arc::clone(&index), load_time)
    });
    (app.unwrap(), index)
}

async fn catalog_worker(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(settings.bind().await?.service(InventoryServer::new(Stock(7))))
}

#[tokio::test(start_paused = true)]
async fn a_component_loads_from_another_one_in_two_processes_and_in_one() {
    for layout in [&[&["search"][..], &["catalog"]][..], &[&["search", "catalog"]]] {
        let (cluster, index) = (test_cluster(), Arc::default());
        let spawn = |names: &&[&str]| {
            let wire =
                |settings: AppBuilder| wire(settings.components(names.to_vec()), Arc::clone(&index), SECOND);
            cluster.app(&names.join("+")).spawn(wire).unwrap()
        };

        for app in Vec::from_iter(layout.iter().map(spawn)) {
            app.ready().await.unwrap();
        }
        assert_eq!(index.get(), Some(&3));
    }
}

#[tokio::test]
async fn a_component_loads_with_the_identity_of_its_worker() {
    let secrets = Secrets::new();

    for (allowed, count) in [("spiffe://test/workers/*", Some(&3)), (CLIENTS[0], None)] {
        let (settings, index) = (app(&[("RPCNET_SECURITY", &secrets.file("workers"))]), Arc::default());
        let worker = wire(settings, Arc::clone(&index), Duration::ZERO).await.unwrap().allow("*", [allowed]);
        let server = worker.server().unwrap().handle();

        match worker.run_until(wait_until(async || server.is_serving())).await {
            Ok(_) => assert!(count.is_some()),
            Err(error) => assert_contains(error, &["Inventory/count", "spiffe://test/workers/1"]),
        }
        assert_eq!(index.get(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_component_loads_from_another_one_without_gossip() {
    let cluster = test_cluster();
    let other = cluster.app("other").var("RPCNET_WORKERS", "10.9.9.9:7001");
    let other = other.start(async |settings: AppBuilder| {
        add(settings.bind().await?, "archive", |app| archive(app, Log::default())).await
    });
    let other = other.await.unwrap();

    let (probe, _) = spawn(cluster.app("shop"), SECOND);
    probe.kill();

    for list in [probe.rpc_addr().to_string(), format!("{},{}", probe.rpc_addr(), other.rpc_addr())] {
        let (shop, index) = spawn(cluster.app("shop").var("RPCNET_WORKERS", &list), SECOND);
        shop.ready().await.unwrap();

        assert_eq!(index.get(), Some(&3), "{list}");
        shop.drain().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_component_loads_from_its_replica_without_gossip() {
    let cluster = test_cluster();
    let peer =
        cluster.app("peer").var("RPCNET_WORKERS", "10.9.9.9:7001").start(catalog_worker).await.unwrap();

    let cache = Arc::<OnceLock<u32>>::default();
    let loaded = Arc::clone(&cache);
    let catalog = move |app: App| {
        let replicas = InventoryClient::new(app.client());
        load(app.service(InventoryServer::new(Stock(3))), &loaded, async move { Ok(replicas.count().await?) })
    };
    let next = cluster.app("next").var("RPCNET_WORKERS", peer.rpc_addr());
    next.start(async move |settings: AppBuilder| add(settings.bind().await?, "catalog", catalog).await)
        .await
        .unwrap();

    assert_eq!(cache.get(), Some(&7));
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_at_the_start_skips_a_listed_worker_of_another_service() {
    let cluster = test_cluster();
    let other =
        cluster.app("other").var("RPCNET_WORKERS", "10.9.9.9:7001").start(catalog_worker).await.unwrap();

    let (log, id) = (Log::default(), cluster.request_id());
    let written = Arc::clone(&log);
    let import = move |app: App| {
        let archive = ArchiveClient::new(app.client());
        load(app, &Arc::default(), async move { Ok(archive.append(id, "imported".into()).await?) })
    };
    let shop = cluster.app("shop").var("RPCNET_WORKERS", other.rpc_addr()).start(
        async move |settings: AppBuilder| {
            let app = add(settings.bind().await?, "archive", |app| archive(app, written)).await?;
            add(app, "import", import).await
        },
    );

    shop.await.unwrap().drain().await.unwrap();
    assert_eq!(*log.lock(), ["imported"]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_gets_no_call_from_outside_before_all_components_are_ready() {
    let cluster = test_cluster();
    let member = cluster.app("member").start(AppBuilder::join).await.unwrap();
    let (shop, index) = spawn(cluster.app("shop"), 60 * SECOND);
    sleep(5 * SECOND).await;
    assert_eq!(index.get(), Some(&3));

    let list = cluster.app("list").var("RPCNET_WORKERS", shop.rpc_addr()).connect().await.unwrap();
    let channel = Channel::builder(shop.rpc_addr()).transport(cluster.network().host([10, 1, 0, 1]));
    let clients = [AnyChannel::new(member.client()), AnyChannel::new(list.client())];
    for client in clients.into_iter().chain([AnyChannel::new(channel.connect_lazy())]) {
        assert_eq!(InventoryClient::new(client).count().await.unwrap_err().executed(), Executed::No);
    }

    let post = |method| {
        let request = Request::post(format!("/api/Inventory/{method}"))
            .header("content-type", "application/json")
            .header("idempotency-key", "1");
        request.body(Body::from("{}")).unwrap()
    };
    for request in [post("count"), post("reserve"), Request::get("/readyz").body(Body::empty()).unwrap()] {
        assert_eq!(shop.http().service().call(request).await.unwrap().status(), 503);
    }

    shop.ready().await.unwrap();
    assert_eq!(InventoryClient::new(member.client()).count().await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_component_gets_no_call_before_its_checks_and_those_of_the_program_have_passed() {
    for is_of_program in [false, true] {
        let shop = test_cluster().app("shop").spawn(async move |settings: AppBuilder| {
            let (own, shared) = if is_of_program { (0, 20) } else { (20, 0) };
            let app = load_for(settings.bind().await?, shared * SECOND);

            let app = add(app, "search", |app| load_for(app, 60 * SECOND)).await?;
            add(app, "catalog", |app| load_for(app.service(InventoryServer::new(Stock(3))), own * SECOND))
                .await
        });
        let shop = shop.unwrap();
        sleep(SECOND).await;

        let catalog = InventoryClient::new(shop.client());
        let error = catalog.count().await.unwrap_err();
        assert_eq!(error.executed(), Executed::No);
        assert_contains(error, &["Inventory/count", "no worker is available", "has not passed its checks"]);

        sleep(5 * SECOND).await;
        assert_eq!(catalog.count().await.unwrap(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_starting_worker_prefers_a_ready_one_unless_that_has_crashed() {
    for (has_crashed, count) in [(false, 7), (true, 3)] {
        let cluster = test_cluster();
        let _seed = cluster.app("seed").start(AppBuilder::join).await.unwrap();
        let other = cluster.app("other").start(catalog_worker).await.unwrap();
        cluster.converged().await;
        if has_crashed {
            other.kill();
        }

        let (shop, index) = spawn(cluster.app("shop"), SECOND);
        shop.ready().await.unwrap();
        assert_eq!(index.get(), Some(&count));
    }
}

#[tokio::test(start_paused = true)]
async fn a_selector_that_excludes_the_own_worker_applies_at_its_start() {
    let (shop, _) = spawn(test_cluster().app("shop").var("RPCNET_TAGS", "zone=eu"), 60 * SECOND);
    sleep(SECOND).await;

    for (selector, count) in [("zone=eu", Some(3)), ("zone=us", None)] {
        assert_eq!(InventoryClient::new(shop.client().select(selector).unwrap()).count().await.ok(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_id_of_the_start_keeps_its_response() {
    let cluster = test_cluster();
    let (shop, _) = spawn(cluster.app("shop"), 5 * SECOND);
    sleep(SECOND).await;

    let (inventory, id) = (InventoryClient::new(shop.client()), cluster.request_id());
    let first = inventory.reserve(id).await.unwrap();
    assert_eq!(inventory.reserve(id).await.unwrap(), first);

    shop.ready().await.unwrap();
    let caller = InventoryClient::new(cluster.app("caller").connect().await.unwrap().client());
    assert_eq!((inventory.reserve(id).await.unwrap(), caller.reserve(id).await.unwrap()), (first, first));
}

/// Clients skip the handover for a worker that has served for longer than records last.
#[tokio::test(start_paused = true)]
async fn a_worker_takes_request_ids_over_after_a_long_start() {
    let cluster = test_cluster();
    cluster.app("old").start(catalog_worker).await.unwrap();
    let (new, _) = spawn(cluster.app("new"), 1_800 * SECOND);
    sleep(1_790 * SECOND).await;

    let first = InventoryClient::new(cluster.app("first").connect().await.unwrap().client());
    let mut results = Vec::new();
    for id in (0..20).map(|_| cluster.request_id()) {
        results.push((id, first.reserve(id).await.unwrap()));
    }

    new.ready().await.unwrap();
    sleep(5 * SECOND).await;
    let second = InventoryClient::new(cluster.app("second").connect().await.unwrap().client());
    for (id, result) in results {
        assert_eq!(second.reserve(id).await.unwrap(), result);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_starts_with_its_component_and_a_server_with_its_worker() {
    let log = Log::default();
    let (by_task, by_server) = (Arc::clone(&log), Arc::clone(&log));

    let shop = test_cluster().app("shop").spawn(async |settings: AppBuilder| {
        let app = add(shop(settings).await?, "search", |app| load_for(app, 60 * SECOND)).await?;
        let wire = |app: App| {
            load_for(app, 5 * SECOND).task(async move { by_task.lock().push("task".to_owned()) }).serve(
                |_| async move {
                    by_server.lock().push("server".to_owned());
                    Ok(())
                },
            )
        };
        add(app, "front", wire).await
    });
    shop.unwrap();

    for (pause, started) in [(4, &[][..]), (4, &["task"]), (60, &["task", "server"])] {
        sleep(pause * SECOND).await;
        assert_eq!(*log.lock(), started);
    }
}

#[rpc_trait]
trait Imports {
    #[rpc(durable)]
    async fn import(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

/// Fails in its first run, and logs each one.
struct FlakyImports(Log);

impl Imports for FlakyImports {
    async fn import(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0.lock().push("run".to_owned());
        let result =
            if self.0.lock().len() > 1 { Ok(()) } else { Err(AppError::msg("the supplier is down")) };

        Ok(ctx.run_step("download", |_| ready(result.clone())).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn durable_requests_follow_the_checks_of_their_own_component() {
    for (failing, has_started, count) in
        [("search", false, 2), ("search", true, 2), ("imports", true, 1), ("by hand", true, 1)]
    {
        let (runs, is_broken) = (Log::default(), Arc::new(AtomicBool::new(!has_started)));
        let check = |name: &str, app: App| {
            let (is_broken, applies) = (Arc::clone(&is_broken), name == failing);
            app.ready_when(name, move || {
                ready(if applies && is_broken.load(Relaxed) { Err("down") } else { Ok(()) })
            })
        };

        let app = TestNetwork::new().app(1, &[]).bind().await.unwrap();
        let service = ImportsServer::new(FlakyImports(Arc::clone(&runs)));
        let app = add(app, "search", |app| check("search", app)).await.unwrap();
        let app = add(app, "imports", |app| check("imports", app.service(service))).await.unwrap();
        let (imports, node) = (ImportsClient::new(app.client()), app.node().clone());

        let call = async {
            sleep(5 * SECOND).await;
            is_broken.store(true, Relaxed);
            if failing == "by hand" {
                node.set_not_ready("maintenance");
            }
            sleep(5 * SECOND).await;

            imports.import(Uuid::from_u128(1)).await.unwrap_err();
            sleep(60 * SECOND).await;
        };
        app.run_until(call).await.unwrap();
        assert_eq!(runs.lock().len(), count, "{failing}, has started: {has_started}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_component_follows_the_timeouts_of_the_call() {
    let shop = test_cluster().app("shop").spawn(async |settings: AppBuilder| {
        let catalog = |app: App| load_for(app.service(InventoryServer::new(Stock(3))), 5 * SECOND);
        add(settings.bind().await?, "catalog", catalog).await
    });
    let shop = shop.unwrap();
    sleep(SECOND).await;

    let client = shop.client();
    for impatient in [client.ready_timeout(SECOND), client.with(CallOptions::new().timeout(SECOND))] {
        assert_contains(InventoryClient::new(impatient).count().await.unwrap_err(), &["waiting for 1s"]);
    }
    assert_eq!(InventoryClient::new(client).count().await.unwrap(), 3);
}
