//! A command with the name of a cluster calls no server of another one.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use rpcnet::prelude::*;
use rpcnet_app::App;
use rpcnet_cluster::ClusterMembership;
use tokio::runtime::Runtime;

use crate::test_cluster::{Output, rpcnet};

#[rpc_trait]
trait Orders {
    async fn ship(&self) -> rpcnet::Result<()>;
}

struct Warehouse(Arc<AtomicUsize>);

impl Orders for Warehouse {
    async fn ship(&self) -> rpcnet::Result<()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

struct TestWorker {
    rpc: String,
    gossip: String,
    shipped: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl TestWorker {
    fn start(vars: &[(&str, &str)]) -> Self {
        let runtime = Runtime::new().unwrap();
        let shipped = Arc::<AtomicUsize>::default();

        let app = runtime.block_on(App::from_vars(vars.iter().copied()).unwrap().bind()).unwrap();
        let rpc = app.server().unwrap().local_addr().to_string();
        let gossip = app.node().local_addr().to_string();

        let app = app.service(OrdersServer::new(Warehouse(Arc::clone(&shipped))));
        runtime.spawn(app.run_until(std::future::pending()));
        runtime.block_on(Channel::connect(&rpc)).unwrap();
        Self { rpc, gossip, shipped, _runtime: runtime }
    }

    /// Starts a worker whose list has only `listed`.
    fn without_gossip(name: &str, listed: &Self) -> Self {
        Self::start(&[("RPCNET_CLUSTER", name), ("RPCNET_WORKERS", &listed.rpc)])
    }

    fn shipped(&self) -> usize {
        self.shipped.load(Ordering::Relaxed)
    }
}

fn in_staging(command: &[&str], seeds: &str) -> Output {
    Output::of(rpcnet(command).args(["--cluster", "staging", "--seeds", seeds]))
}

#[test]
fn a_call_for_staging_does_not_write_in_production() {
    let with_gossip = TestWorker::start(&[("RPCNET_CLUSTER", "production")]);
    let without = TestWorker::without_gossip("production", &with_gossip);

    for address in [&with_gossip.rpc, &with_gossip.gossip, &without.rpc] {
        let output = in_staging(&["call", "Orders/ship"], address);
        assert_eq!(
            with_gossip.shipped() + without.shipped(),
            0,
            "production has shipped the order of staging"
        );
        output.expect(2, &[address, "`production`", "`staging`", "--cluster"]);
    }
}

#[test]
fn each_command_refuses_another_cluster() {
    let production = TestWorker::start(&[("RPCNET_CLUSTER", "production")]);
    let texts = ["`production`", "`staging`", "--cluster"];
    let folder = tempfile::tempdir().unwrap();

    for command in [
        &["members"][..],
        &["services"],
        &["describe", "Orders/ship"],
        &["bench", "Orders/ship", "--rate", "10"],
        &["top", "-n", "1"],
        &["why", "Orders"],
        &["requests", "list"],
        &["generate", "python", "--out", folder.path().to_str().unwrap()],
    ] {
        assert_eq!(in_staging(command, &production.rpc).expect(2, &texts).stdout, "");
    }

    let with_variable = |command: &[&str]| Output::of(rpcnet(command).env("RPCNET_CLUSTER", "staging"));
    with_variable(&["schema", "fetch", &production.rpc]).expect(2, &texts);
    with_variable(&["why", &production.rpc, "--json"]).expect(1, &texts).expect(1, &["other_cluster"]);
    assert_eq!(production.shipped(), 0);
}

#[test]
fn a_command_uses_the_seed_of_its_cluster_and_no_worker_of_another_one() {
    let production = TestWorker::start(&[("RPCNET_CLUSTER", "production")]);
    let staging = TestWorker::without_gossip("staging", &production);

    for first in [&production.rpc, &production.gossip] {
        in_staging(&["call", "Orders/ship"], &format!("{first},{}", staging.rpc)).expect(0, &[]);
    }

    let output = in_staging(&["call", "Orders/ship", "--worker", &production.rpc], &staging.rpc);
    assert!(output.status != 0 && output.stderr.contains("`production`"), "{output:?}");
    assert_eq!((staging.shipped(), production.shipped()), (2, 0));
}

#[test]
fn a_command_does_not_call_a_member_whose_address_another_cluster_has() {
    let production = TestWorker::start(&[("RPCNET_CLUSTER", "production")]);
    let runtime = Runtime::new().unwrap();
    let staging = ClusterMembership::builder().cluster_name("staging").advertise(&production.rpc);
    let staging = runtime.block_on(staging.join()).unwrap();

    let output = in_staging(&["call", "Orders/ship"], &staging.local_addr().to_string());
    assert_eq!(production.shipped(), 0, "production has shipped the order of staging");
    assert!(output.status != 0 && output.stderr.contains("`production`"), "{output:?}");
}

#[test]
fn a_command_without_a_name_calls_any_cluster() {
    let production = TestWorker::start(&[("RPCNET_CLUSTER", "production")]);

    for name in [&[][..], &["--cluster", "production"]] {
        let output = Output::of(rpcnet(&["call", "Orders/ship", "--seeds", &production.rpc]).args(name));
        assert_eq!(output.expect(0, &[]).stderr, "");
    }
    assert_eq!(production.shipped(), 2);
}
