//! Errors for invalid addresses.

use rpcnet::{Channel, Server};
use rpcnet_cluster::ClusterMembership;

#[tokio::test]
async fn connect_bind_and_seeds_explain_an_invalid_address_in_the_same_way() {
    let cases = [
        ("http://127.0.0.1:7000", "it is a URL; use `host:port`, such as `127.0.0.1:7000`"),
        ("127.0.0.1:\u{1b}7000", "an invisible character; use `host:port`, such as `127.0.0.1:7000`"),
        ("0.0.0.0", "it has no port; use `host:port`, such as `0.0.0.0:7000`"),
        ("[::ffff:127.0.0.1]", "it has no port; use `host:port`, such as `[::ffff:127.0.0.1]:7000`"),
    ];
    for (address, expected) in cases {
        let errors = [
            Channel::connect(address).await.unwrap_err().to_string(),
            Server::builder().bind(address).await.unwrap_err().to_string(),
            ClusterMembership::builder().seeds([address]).join().await.unwrap_err().to_string(),
            ClusterMembership::builder().bind_addr(address).join().await.unwrap_err().to_string(),
        ];
        for error in errors {
            assert!(error.ends_with(expected) && !error.contains('\n'), "{error}");
        }
    }
}

#[tokio::test]
async fn clients_and_seeds_reject_the_address_for_all_interfaces() {
    let errors = [
        Channel::connect("0.0.0.0:7000").await.unwrap_err().to_string(),
        ClusterMembership::builder().seeds(["0.0.0.0:7000"]).join().await.unwrap_err().to_string(),
    ];
    for error in errors {
        assert!(error.contains("such as `127.0.0.1:7000` on the same host"), "{error}");
    }
}

#[tokio::test]
async fn an_ipv4_address_in_ipv6_notation_works_like_the_ipv4_address() {
    let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) });
    let server = server.bind("[::ffff:127.0.0.1]:0").await.unwrap();
    let port = server.local_addr().socket_addr().unwrap().port();
    tokio::spawn(server.serve());
    for host in ["127.0.0.1", "[::ffff:127.0.0.1]"] {
        let channel = Channel::connect(format!("{host}:{port}")).await.unwrap();
        assert_eq!(channel.call("echo", "hello").await.unwrap(), "hello");
    }
}
