//! `rpcnet call --start` and `--status`, and durable methods in `describe` and `schema check`.

use rpcnet::{prelude::*, schema::Schema};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::test_cluster::{Output, rpcnet};

const ID: &str = "00000000-0000-0000-0000-000000000007";

#[rpc_trait]
trait Orders {
    /// An order of 0 cents is declined, and one of 1 cent stays open.
    #[rpc(durable, timeout = "20s")]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u128) -> Result<u128, String>;
    #[rpc(durable)]
    async fn print(&self, request_id: Uuid, label: Bytes) -> rpcnet::Result<usize>;
    async fn pay(&self, request_id: Uuid) -> rpcnet::Result<()>;
    async fn count(&self) -> rpcnet::Result<u8>;
}

impl Orders for () {
    async fn place(&self, ctx: Context, _: Uuid, cents: u128) -> Result<u128, String> {
        if cents == 1 {
            let ship = ctx.run_infallible_step("ship\u{1b}[2J", |_| std::future::pending::<()>());
            ship.await.map_err(|error| error.to_string())?;
        }
        if cents == 0 { Err(ctx.final_error("declined".to_owned())) } else { Ok(cents) }
    }

    async fn print(&self, _: Uuid, label: Bytes) -> rpcnet::Result<usize> {
        Ok(label.len())
    }

    async fn pay(&self, _: Uuid) -> rpcnet::Result<()> {
        Err("the payment has run".into())
    }

    async fn count(&self) -> rpcnet::Result<u8> {
        Ok(0)
    }
}

/// A server in this process, which ends with its runtime.
struct Worker {
    address: String,
    _runtime: Runtime,
}

impl Worker {
    fn start() -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let server = Server::builder().service(OrdersServer::new(())).serve_schema();

        let server = runtime.block_on(server.bind("127.0.0.1:0")).unwrap();
        let address = server.local_addr().to_string();
        runtime.spawn(server.serve());
        Self { address, _runtime: runtime }
    }

    fn run(&self, arguments: &[&str]) -> Output {
        Output::of(rpcnet(arguments).args(["--seeds", &self.address]))
    }

    fn start_order(&self, cents: u128) {
        let arguments = format!(r#"{{"cents": {cents}}}"#);
        self.run(&["call", "Orders/place", &arguments, "--start", "--request-id", ID]).expect(0, &[ID]);
    }

    fn status(&self, flags: &[&str]) -> Output {
        self.run(&[&["call", "Orders/place", "--status", "--request-id", ID], flags].concat())
    }
}

#[test]
fn a_start_prints_the_id_with_which_the_status_has_the_result() {
    let worker = Worker::start();
    let large = u128::MAX.to_string();

    let started = worker.run(&["call", "Orders/place", &format!("[{large}]"), "--start"]);
    let id = started.expect(0, &[]).stdout.trim();
    let status = ["call", "Orders/place", "--status", "--request-id", id, "--wait", "1m"];

    assert_eq!(worker.run(&status).expect(0, &[]).stdout.trim(), large);
    let expected = format!(r#"{{"state":"succeeded","result":{large}}}"#);
    worker.run(&[&status[..], &["--json"]].concat()).expect(0, &[&expected]);

    let again = ["call", "Orders/place", &format!("[{large}]"), "--start", "--request-id", id, "--json"];
    assert_eq!(worker.run(&again).expect(0, &[]).json(), json!({ "request_id": id }));
    worker.run(&["call", "Orders/place", "[6]", "--start", "--request-id", id]).expect(2, &["arguments"]);
}

#[test]
fn a_start_reads_its_arguments_as_a_call_does() {
    let worker = Worker::start();

    worker
        .run(&["call", "Orders/print", r#"["AP8="]"#, "--api", "--start", "--request-id", ID])
        .expect(0, &[]);
    let status = worker.run(&["call", "Orders/print", "--status", "--request-id", ID, "--wait", "1m"]);
    assert_eq!(status.expect(0, &[]).stdout, "2\n");
}

#[test]
fn the_error_of_a_request_has_the_exit_status_of_a_call() {
    let worker = Worker::start();
    worker.start_order(0);

    worker.status(&["--wait", "1m"]).expect(1, &["Orders/place returned an error", "declined"]);
    assert_eq!(
        worker.status(&["--json"]).expect(1, &[]).json(),
        json!({ "state": "failed", "error": "declined" })
    );
}

#[test]
fn each_state_without_a_result_has_its_own_exit_status() {
    let worker = Worker::start();
    worker.status(&[]).expect(6, &["unknown", "does not prove"]);
    assert_eq!(worker.status(&["--json"]).json(), json!({ "state": "unknown" }));

    worker.start_order(1);
    while worker.status(&["--json", "--wait", "10ms"]).expect(4, &["open"]).json()["step"].is_null() {}
    worker.status(&[]).expect(4, &["open at the step ship"]);

    worker.run(&["requests", "cancel", ID]).expect(0, &[]);
    worker.status(&[]).expect(5, &["cancelled"]);
}

#[test]
fn wrong_flags_get_their_cause_and_run_nothing() {
    let worker = Worker::start();

    for (flags, text) in [
        (&["Orders/count", "--start"][..], "Orders/count is not durable; remove --start"),
        (&["Orders/count", "--status", "--request-id", ID], "Orders/count is not durable; remove --status"),
        (&["Orders/pay", "--start"], "whose method has `#[rpc(durable)]`"),
        (&["Orders/pay", "--status", "--request-id", ID], "whose method has `#[rpc(durable)]`"),
        (&["Orders/place", "--status"], "--request-id"),
        (&["Orders/place", "--request-id", ID, "--wait", "1s"], "--status"),
        (&["Orders/place", "[5]", "--request-id", ID, "--wait", "1s"], "--wait"),
        (&["Orders/place", "[5]", "--status", "--request-id", ID], "cannot be used with"),
        (&["Orders/place", "[5]", "--start", "--all"], "cannot be used with"),
    ] {
        worker.run(&[&["call"], flags].concat()).expect(2, &[text]);
    }
    worker.status(&[]).expect(6, &[]);
}

#[test]
fn describe_marks_a_durable_method() {
    let worker = Worker::start();

    worker.run(&["describe", "Orders/place"]).expect(0, &["durable: ", "--start"]);
    worker.run(&["describe", "Orders"]).expect(0, &["durable", "keyed"]);
    assert!(!worker.run(&["describe", "Orders/pay"]).expect(0, &["keyed: "]).stdout.contains("durable"));
}

#[test]
fn schema_check_accepts_an_added_durable_and_rejects_a_removed_one() {
    let folder = tempfile::tempdir().unwrap();
    let (marked, unmarked) = (folder.path().join("marked.json"), folder.path().join("unmarked.json"));

    // Release 0.2.5 has written the same trait without the mark.
    let text = Schema::of::<OrdersClient>().to_json();
    std::fs::write(&unmarked, text.replace(r#""durable": true,"#, "")).unwrap();
    std::fs::write(&marked, text).unwrap();

    let check = |files| Output::of(rpcnet(&["schema", "check", "--strict"]).args::<[_; 2], _>(files));
    check([&unmarked, &marked]).expect(0, &["Orders/place: `durable` added", "breaking=0 warnings=0"]);
    check([&marked, &unmarked]).expect(1, &["breaking: Orders/place: `durable` removed"]);
}
