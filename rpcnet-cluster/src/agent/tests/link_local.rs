//! A cluster on link-local IPv6 addresses, on the loopback interface of a network namespace of its own.

use std::{env, process::Command};

use rpcnet::Server;

use super::*;
use crate::{Balancer, ResilientClient, WorkerRegistry};

const IN_NAMESPACE: &str = "RPCNET_TEST_IN_NAMESPACE";
const SET_UP: &str =
    "ip link set lo up && ip addr add fe80::11/64 dev lo nodad && ip addr add fe80::12/64 dev lo nodad";

/// Runs the current test again in a new namespace.
fn rerun_in_namespace() {
    let script = format!("{SET_UP} && exec \"$0\" --ignored --exact \"$1\"");
    let mut test = Command::new("unshare");
    test.args(["--map-root-user", "--net", "sh", "-c", &script]).env(IN_NAMESPACE, "1");
    test.arg(env::current_exe().unwrap()).arg(std::thread::current().name().unwrap());

    let output = test.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

#[tokio::test]
#[ignore = "needs `ip` and network namespaces with IPv6"]
async fn nodes_join_and_call_each_other_with_the_number_or_name_of_the_interface() {
    if env::var_os(IN_NAMESPACE).is_none() {
        return rerun_in_namespace();
    }
    let builder =
        |address| ClusterMembership::builder().cluster_name("shop").allow_plaintext().bind_addr(address);

    let server = Server::builder().allow_plaintext().register("echo", |bytes| async move { Ok(bytes) });
    let mut server = server.bind("[fe80::11%lo]:7001").await.unwrap();
    let worker = builder("[fe80::11%1]:7012").advertise("[fe80::11%lo]:7001").join().await.unwrap();
    server.service(WorkerRegistry::feed_service(&worker)).unwrap();
    tokio::spawn(server.serve());
    assert_eq!(worker.local_addr().to_string(), "[fe80::11%1]:7012");

    for seed in ["[fe80::11%1]:7012", "[fe80::11%lo]:7012", "[fe80::11]:7012"] {
        let node = builder("[fe80::12%lo]:0").seeds([seed]).join().await.unwrap();
        timeout(Duration::from_secs(60), node.joined()).await.expect(seed);

        let client = ResilientClient::new(WorkerRegistry::new(&node, Balancer::default()));
        assert_eq!(client.call("echo", vec![7]).await.expect(seed)[..], [7]);
        node.leave().await;
    }
    assert!(worker.counters().datagrams_received > 0);

    for address in ["[fe80::11%1]:7001", "[fe80::11%lo]:7001"] {
        let remote = WorkerRegistry::remote([address]).allow_plaintext().build();
        let list = WorkerRegistry::static_list([address]).allow_plaintext().build();
        for registry in [remote, list] {
            timeout(Duration::from_secs(60), registry.wait_until_fresh()).await.expect(address);
            ResilientClient::new(registry).call("echo", vec![]).await.expect(address);
        }
    }

    let error = builder("[fe80::12]:0").join().await.unwrap_err().to_string();
    assert!(error.contains("add its interface, such as `[fe80::12%eth0]:0`"), "{error}");
}
