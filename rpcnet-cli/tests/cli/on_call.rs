//! Plants one fault in a shop with durable orders, and checks what `why` and `requests` tell an operator.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use rpcnet::{Identity, prelude::*, workspace::HttpKey};
use rpcnet_app::{App, testkit::TestStore};
use rpcnet_cluster::{ClusterMembership, ResilientClient};
#[cfg(unix)]
use rpcnet_postgres::test_server::TestPostgres;

use crate::test_cluster::{Output, Running, TestCluster, TestNode, rpcnet};

const ID: &str = "00000000-0000-0000-0000-000000000001";
const OUTAGE: &str = "the provider answered 503";

#[rpc_trait]
trait Checkout {
    #[rpc(durable, undo)]
    async fn place(&self, ctx: Context, request_id: Uuid, fault: String) -> rpcnet::Result<u64>;

    #[rpc(read)]
    async fn quote(&self) -> Result<u64, String>;

    async fn stop_working(&self) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Payments {
    #[rpc(durable)]
    async fn charge(&self, ctx: Context, request_id: Uuid, is_down: bool) -> rpcnet::Result<u64>;

    #[rpc(on_unknown = "rerun")]
    async fn authorize(&self, request_id: Uuid) -> rpcnet::Result<u64>;

    async fn debit(&self, request_id: Uuid) -> rpcnet::Result<u64>;
}

struct Till {
    client: ResilientClient,
    node: ClusterMembership,
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _: Uuid, fault: String) -> rpcnet::Result<u64> {
        let payments = PaymentsClient::new(self.client.clone());

        let name = if fault == "renamed step" && ctx.is_rerun() { "hold" } else { "reserve" };
        ctx.run_infallible_step(name, |_| async {}).await?;

        let receipt = match &*fault {
            "rerun provider" => ctx.run_step("charge", |id| payments.authorize(id)).await?,
            "keyed provider" => ctx.run_step("charge", |id| payments.debit(id)).await?,
            "no payment" => 17,
            _ => ctx.run_step("charge", |id| payments.charge(id, fault == "durable provider")).await?,
        };
        if fault == "failing undo" {
            return Err("the address is invalid".into());
        }

        let is_rerun = ctx.is_rerun();
        ctx.run_step("ship", |_| ship(&fault, is_rerun)).await?;
        Ok(receipt)
    }

    async fn undo_place(&self, ctx: Context, _: Uuid, fault: String) -> rpcnet::Result<()> {
        ctx.keep_steps(["reserve", "ship"]);
        if ctx.step_value::<u64>("charge")?.is_some() {
            let refund = if fault == "failing undo" { Err("the account is closed") } else { Ok(()) };
            ctx.run_step("refund", |_| async { refund }).await?;
        }
        Ok(())
    }

    async fn quote(&self) -> Result<u64, String> {
        Err("the lamp is sold out".to_owned())
    }

    async fn stop_working(&self) -> rpcnet::Result<()> {
        self.node.set_not_ready("the price list is missing");
        Ok(())
    }
}

async fn ship(fault: &str, is_rerun: bool) -> Result<(), &'static str> {
    match fault {
        "hang" => std::future::pending().await,
        "panic" => panic!("the parcel has no weight"),
        "crash" => std::process::exit(1),
        "one failure" if is_rerun => Ok(()),
        "one failure" | "no stock" | "no payment" | "renamed step" => Err("no stock"),
        _ => Ok(()),
    }
}

impl Payments for () {
    async fn charge(&self, ctx: Context, _: Uuid, is_down: bool) -> rpcnet::Result<u64> {
        Ok(ctx.run_step("provider", |_| async { if is_down { Err(OUTAGE) } else { Ok(17_u64) } }).await?)
    }

    async fn authorize(&self, _: Uuid) -> rpcnet::Result<u64> {
        Err(OUTAGE.into())
    }

    async fn debit(&self, _: Uuid) -> rpcnet::Result<u64> {
        Err(OUTAGE.into())
    }
}

/// Runs the service in the label. With `TEST_LOAD`, checkout also calls itself.
pub(crate) async fn run(kind: &str, stop: impl Future<Output = ()>) {
    // The backtrace of the planted panic would fill the output of the tests.
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));

    let mut settings = App::from_env().unwrap();
    if std::env::var_os("RPCNET_STORE").is_none() {
        let store = TestStore::of_one_worker(&std::env::var("RPCNET_LABEL").unwrap());
        settings = settings.with_server(|server| server.store(store));
    }

    let is_secured = std::env::var_os("RPCNET_SECURITY").is_some();
    if !is_secured {
        settings =
            settings.with_http(|http| http.bearer_tokens([("ann", "ann-token"), ("bob", "bob-token")]));
    } else if kind != " without allow_steps" {
        settings = settings.with_server(|server| server.allow_steps(["spiffe://prod/workers/*"]));
    }

    let app = settings.bind().await.unwrap();
    let addresses = format!("{} {}", app.node().local_addr(), app.server().unwrap().local_addr());
    println!("\nhttp {}", app.http().local_addr());

    let till = Till { client: app.client(), node: app.node().clone() };
    let checkout = CheckoutClient::new(app.client());
    let mut app = match app.label().starts_with("checkout") {
        true => app.service(CheckoutServer::new(till)),
        false => app.service(PaymentsServer::new(())),
    };

    if is_secured {
        app = app.allow("*", ["spiffe://prod/*"]);
        app = app.allow("rpcnet/*", ["spiffe://prod/*"]).allow("rpcnet/change_request", ["spiffe://prod/*"]);
    }
    if let Ok(fault) = std::env::var("TEST_LOAD") {
        app = app.task(call_forever(checkout, fault));
    }
    app.task(async move { println!("listening {addresses}") }).run_until(stop).await.unwrap();
}

async fn call_forever(checkout: CheckoutClient<ResilientClient>, fault: String) {
    loop {
        let (checkout, fault) = (checkout.clone(), fault.clone());
        tokio::spawn(async move {
            let _ = if fault == "sold out" {
                checkout.quote().await.is_ok()
            } else {
                checkout.place(Uuid::new_v4(), fault).await.is_ok()
            };
        });
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

struct Shop {
    #[cfg_attr(not(unix), expect(dead_code, reason = "only a test with PostgreSQL replaces a node"))]
    nodes: Vec<TestNode>,
    cluster: TestCluster,
}

impl Shop {
    fn start() -> Self {
        Self::start_with("shop", &[])
    }

    /// `variables` are those of checkout.
    fn start_with(payments: &str, variables: &[(&str, &str)]) -> Self {
        let mut cluster = TestCluster::new();
        let payments = start(&mut cluster, "payments-1", payments, &[]);
        let checkout = start(&mut cluster, "checkout-1", "shop", variables);
        Self { nodes: vec![payments, checkout], cluster }
    }

    fn with_order(fault: &str) -> Self {
        let shop = Self::start();
        shop.place(fault);
        shop
    }

    /// Returns when a worker has stored the order.
    fn place(&self, fault: &str) {
        let arguments = format!(r#"{{"fault": "{fault}"}}"#);
        self.run(&["call", "Checkout/place", &arguments, "--request-id", ID, "--start"]).expect(0, &[]);
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let output = self.cluster.run(arguments);
        println!("$ rpcnet {}\n{}{}", arguments.join(" "), output.stdout, output.stderr);
        output
    }

    /// Returns the output of `show` once it has the texts.
    #[track_caller]
    fn show(&self, texts: &[&str]) -> Output {
        let output = self.cluster.wait_for(&["requests", "show", ID], texts);
        println!("$ rpcnet requests show\n{}{}", output.stdout, output.stderr);
        output
    }

    /// Checks that the first finding of `why` has the texts, with its fix.
    #[track_caller]
    fn why(&self, arguments: &[&str], status: i32, texts: &[&str]) -> Output {
        let output = self.run(&[&["why"], arguments].concat());
        output.expect(status, &[]);

        let is_finding = |part: &&str| part.starts_with("error: ") || part.starts_with("warning: ");
        let first = output.stdout.split("\n\n").find(is_finding).unwrap_or_default();
        assert!(
            texts.iter().all(|text| first.contains(text)),
            "expected {texts:?} first:\n{}",
            output.stdout
        );
        output
    }
}

fn start(cluster: &mut TestCluster, label: &str, kind: &str, variables: &[(&str, &str)]) -> TestNode {
    cluster
        .start_with(label, kind, |command| command.env_remove("RPCNET_STORE").envs(variables.iter().copied()))
}

#[track_caller]
fn assert_lacks(output: &Output, texts: &[&str]) {
    let all = format!("{}{}", output.stdout, output.stderr);
    assert!(!texts.iter().any(|text| all.contains(text)), "expected none of {texts:?}:\n{all}");
}

#[test]
fn the_key_of_an_authenticated_http_client_finds_and_cancels_its_order() {
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["node::as_child_process", "--exact", "--ignored", "--nocapture"]).env_clear();
    let worker = Running::start(
        command.env("TEST_NODE", "shop").env("RPCNET_CLUSTER", "rpcnet").env("RPCNET_LABEL", "checkout-1"),
    );

    let address = |start: &str| {
        worker.wait_for_line(|line| line.starts_with(start)).rsplit(' ').next().unwrap().to_owned()
    };
    let (http, rpc) = (address("http "), address("listening "));
    let run = |arguments: &[&str]| Output::of(rpcnet(arguments).env("RPCNET_SEEDS", &rpc));

    let body = r#"{"fault": "no payment"}"#;
    for (client, key) in [("ann", "order-17"), ("ann", "order-18"), ("bob", "order-18")] {
        let mut stream = TcpStream::connect(&http).unwrap();
        let head = format!(
            "Authorization: Bearer {client}-token\r\nIdempotency-Key: {key}\r\nContent-Length: {}",
            body.len()
        );
        write!(stream, "POST /api/Checkout/place HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n{head}\r\n\r\n{body}").unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.contains("StepIncomplete"), "{response}");
    }

    run(&["requests", "show", " \"order-17\"\r"]).expect(0, &["ann", "Checkout/place"]);
    run(&["requests", "cancel", "order-17", "--caller", "bob"])
        .expect(2, &["--caller bob", "the caller ann"]);
    run(&["requests", "cancel", "order-17"]).expect(0, &["request order-17 is cancelled"]);

    run(&["requests", "cancel", "order-18"]).expect(2, &["several requests", "of ann", "of bob"]);
    run(&["requests", "cancel", "order-18", "--caller", "bob"]).expect(0, &["is cancelled", "bob"]);
    assert_lacks(
        run(&["requests", "show", "order-18", "--caller", "ann"]).expect(0, &["ann"]),
        &["cancelled"],
    );

    // Like a request of release 0.2.5, this one has only the derived id.
    let id = HttpKey::new("order-3").request_id(Some(&Identity::new("ann"))).to_string();
    run(&["call", "Checkout/place", body, "--request-id", &id, "--start"]).expect(0, &[]);
    run(&["requests", "show", "order-3"])
        .expect(2, &["no request has the id or key \"order-3\"", "--caller NAME"]);
    run(&["requests", "show", "order-3", "--caller", "ann"]).expect(0, &[&id]);
}

#[test]
fn a_finished_order_has_its_steps_and_result_but_not_the_error_of_an_earlier_run() {
    let shop = Shop::with_order("one failure");

    let shown = shop.show(&["state         finished with success"]);
    shown.expect(0, &["result        17", "reserve", "Payments/charge"]);
    assert_lacks(&shown, &["no stock", "stopped at"]);

    let json = shop.run(&["requests", "show", ID, "--json"]).json();
    assert!(json["result"] == 17 && json["error"].is_null(), "{json}");
    assert_eq!(json["nested"][0]["request"]["state"], "finished");

    for action in ["cancel", "retry"] {
        shop.run(&["requests", action, ID]).expect(2, &["was not changed", "has finished with success: 17"]);
    }
}

#[test]
fn a_mistyped_filter_has_the_result_of_a_clean_one_or_is_named() {
    let shop = Shop::with_order("no stock");
    shop.show(&["no stock\n"]);

    shop.run(&["requests", "cancel", ID, "--method", "Checkout/Place"])
        .expect(2, &["does not match --method Checkout/Place", "the method Checkout/place"]);
    shop.run(&["requests", "retry", "--all", "--step", "\"ship\"", "--method", " Checkout\n"])
        .expect(0, &["retried 1 request\n"]);
    shop.run(&["requests", "retry", "--all", "--step", "Ship"])
        .expect(1, &["no request matches --step Ship", "failed steps: ship"]);
}

#[test]
fn a_provider_behind_a_nested_service_is_the_root_cause() {
    for (fault, cause, advice) in [
        ("durable provider", r#"waits for step "provider""#, "for Payments/charge: remove the cause"),
        ("rerun provider", r#"waits for step "charge""#, "remove the cause"),
        ("keyed provider", "has recorded this error", "--allow='charge' --new-id"),
    ] {
        let shop = Shop::with_order(fault);
        let shown = shop.show(&[OUTAGE, "last error"]);
        shown.expect(0, &[advice]);

        for output in [shown, shop.why(&["Checkout"], 1, &[OUTAGE, cause])] {
            assert_lacks(&output, &["final_error", "rpcnet members", "same request id"]);
        }
    }
}

#[test]
fn a_provider_is_also_the_root_cause_while_orders_arrive() {
    for fault in ["durable provider", "rerun provider", "keyed provider"] {
        let shop = Shop::start_with("shop", &[("TEST_LOAD", fault)]);
        shop.cluster
            .wait_for(&["requests", "list", "--method", "Checkout", "--older-than", "1s"], &["charge"]);

        let output = shop.why(&[], 1, &[OUTAGE]);
        assert_lacks(&output, &["final_error", "rpcnet members", "same request id"]);
    }
}

#[test]
fn an_idle_cluster_and_typed_errors_are_no_fault() {
    Shop::start().why(&[], 0, &[]).expect(0, &["no call is arriving"]);

    let shop = Shop::start_with("shop", &[("TEST_LOAD", "sold out")]);
    for arguments in [&[][..], &["Checkout"], &["checkout-1"]] {
        shop.why(arguments, 0, &["warning: ", "the lamp is sold out", "ordinary refusals"]);
    }
}

#[test]
fn a_step_that_hangs_is_named_in_its_first_run() {
    let shop = Shop::with_order("hang");

    shop.show(&["last step     ship"]).expect(0, &["find out what it waits for"]);
    shop.run(&["requests", "list"]).expect(0, &["running", "ship"]);
    shop.cluster.wait_for(&["requests", "list", "--older-than", "10s"], &[ID]);
    shop.why(&[], 0, &[r#"1 is still running at step "ship""#]);
}

#[test]
fn a_panic_is_named_with_its_step() {
    let shop = Shop::with_order("panic");
    shop.show(&["last error", "panicked"]);
    shop.why(&[], 1, &[r#"step "ship""#, "panicked"]);
}

#[test]
fn a_missing_allow_steps_is_named() {
    let shop = Shop::start_with("shop without allow_steps", &[]);
    shop.place("none");

    shop.show(&["allow_steps"]);
    shop.why(&[], 1, &["allow_steps"]);
}

#[test]
fn a_renamed_step_is_described_by_the_progress_and_the_obstacle() {
    let shop = Shop::with_order("renamed step");
    shop.show(&["obstacle      new_step"]);

    let progress =
        r#"for other code at step "hold" (obstacle: new_step; done: "reserve", "charge"; begun: "ship")"#;
    shop.why(&["Checkout"], 1, &[progress, "Deploy code"]);
}

#[test]
fn a_stopped_service_comes_before_the_orders_that_wait_for_it() {
    let mut cluster = TestCluster::new();
    let checkout = start(&mut cluster, "checkout-1", "shop", &[]);
    drop(start(&mut cluster, "payments-1", "shop", &[]));

    let shop = Shop { nodes: vec![checkout], cluster };
    shop.place("none");
    shop.cluster.wait_for(&["members"], &["failed"]);
    shop.show(&["last error"]);

    for arguments in [&[][..], &["Checkout"]] {
        shop.why(arguments, 1, &["payments-1 has failed", "Payments has no ready worker"]);
    }
    shop.run(&["requests", "cancel", "order-9"])
        .expect(2, &["cannot tell whether", "payments-1: it has failed"]);
}

#[test]
fn a_worker_that_is_not_ready_comes_before_its_orders() {
    let shop = Shop::with_order("no stock");
    shop.run(&["call", "Checkout/stop_working"]).expect(0, &[]);
    shop.cluster.wait_for(&["members"], &["not ready"]);

    shop.why(&[], 1, &["the price list is missing", "Checkout has no ready worker"])
        .expect(1, &["no ready worker for Checkout/place"]);
}

#[test]
fn a_cancel_names_the_step_for_which_the_undo_waits_and_the_command_that_starts_it() {
    let shop = Shop::with_order("no stock");
    shop.show(&["no stock\n"]);

    let skip = format!("rpcnet requests retry {ID} --skip='ship'");
    shop.run(&["requests", "cancel", ID])
        .expect(0, &["the workers undo it", r#"the undo waits for "ship""#, &skip, "--no-undo"]);
    shop.run(&["requests", "list"]).expect(0, &[ID, "undo pending"]);
    shop.show(&["last error"]);
    assert_lacks(&shop.why(&[], 1, &[r#"the undo waits for "ship""#]), &["--allow"]);

    shop.run(&["requests", "retry", ID, "--skip", "ship"]).expect(0, &["stays cancelled"]);
    shop.show(&["cancelled and undone", "refund (undo)"]);
    shop.run(&["requests", "cancel", ID]).expect(0, &["its undo has ended"]);
}

#[test]
fn an_undo_that_waits_for_a_recorded_error_is_not_said_to_end_by_itself() {
    let shop = Shop::with_order("keyed provider");
    shop.show(&[OUTAGE]);

    let waits = r#"the undo waits for "charge""#;
    shop.run(&["requests", "cancel", ID]).expect(0, &[waits, "has recorded an error", "--skip='charge'"]);
    shop.show(&["its undo waits for each step"]);
    assert_lacks(&shop.why(&[], 1, &[waits, "--skip"]), &["until it succeeds"]);
}

#[test]
fn a_failing_undo_is_named_and_can_be_ended() {
    let shop = Shop::with_order("failing undo");
    shop.show(&["the address is invalid"]);
    shop.run(&["requests", "cancel", ID]).expect(0, &["the workers undo it"]);

    let shown = shop.show(&["refund (undo)", "the account is closed"]);
    assert_lacks(shown.expect(0, &["--no-undo"]), &["--skip", "--allow"]);
    shop.why(&[], 1, &[r#"the undo of 1 waits for step "refund": the account is closed"#]);

    shop.run(&["requests", "cancel", ID, "--no-undo"])
        .expect(0, &["undo the rest by hand", r#"check "refund""#]);
    shop.run(&["requests", "list"]).expect(0, &["no request is open"]);
}

#[cfg(unix)]
#[test]
#[ignore = "needs PostgreSQL"]
fn a_stopped_database_comes_first_and_is_never_an_empty_list() {
    let mut postgres = TestPostgres::spawn_with(&["fsync=on"]);
    let shop = Shop::start_with("shop", &[("RPCNET_STORE", &postgres.url()), ("TEST_LOAD", "no stock")]);
    shop.place("no stock");
    postgres.crash();

    for arguments in [&[][..], &["Checkout"], &["checkout-1"]] {
        let output = shop.why(arguments, 1, &["error: checkout-1 cannot ", "fix: repair its store"]);
        assert_lacks(&output, &["raise the timeout", "rpcnet members"]);
    }

    for (arguments, status) in [(&["list"][..], 1), (&["retry", "--all"], 1), (&["cancel", ID], 2)] {
        let output = shop.run(&[&["requests"], arguments].concat());
        assert_lacks(output.expect(status, &["checkout-1", "store"]), &["no request"]);
    }
}

#[cfg(unix)]
#[test]
#[ignore = "needs PostgreSQL"]
fn a_crash_loop_is_named_with_its_step() {
    let postgres = TestPostgres::spawn_with(&["fsync=on"]);
    let mut shop = Shop::start_with("shop", &[("RPCNET_STORE", &postgres.url())]);
    let arguments = r#"{"fault": "crash"}"#;
    shop.run(&["call", "Checkout/place", arguments, "--request-id", ID, "--timeout", "2s"]).expect(3, &[]);

    // The next worker finds no new value, counts the tenth crash, and so survives.
    postgres.sql("UPDATE rpcnet.requests SET crashes = 9, value_count = 2");
    shop.nodes[1] = start(&mut shop.cluster, "checkout-1", "shop", &[("RPCNET_STORE", &postgres.url())]);

    shop.show(&["held", "last step     ship"]);
    shop.cluster.wait_for(&["why"], &[r#"is held at step "ship": its worker has stopped during 10 runs"#]);
}
