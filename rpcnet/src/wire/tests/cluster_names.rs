//! Tests of the name of the cluster in the hello of a server.

use uuid::Uuid;

use super::{golden::parse_dump, *};
use crate::{
    base::HandoverTerms,
    wire::hello::{EXTENSION_MAX, Hello},
};

const TERMS: HandoverTerms =
    HandoverTerms { uptime: Duration::from_secs(5), window: Duration::from_secs(300), node: None };

fn server_hello(name: Option<&str>, method_count: u32, terms: HandoverTerms) -> BytesMut {
    let ids = ServerIds { process: Uuid::from_u128(1), records: Uuid::from_u128(2) };
    let methods = MethodVersions::new((0..method_count).map(|number| (MethodId::from_name("echo"), number)));
    let methods = methods.with_full_protocol(true).with_handover(terms).with_cluster(name);

    let mut bytes = BytesMut::new();
    Hello::new(&Limits::default(), Some(ids)).encode(&methods, &mut bytes);
    bytes
}

/// Returns the result of the handshake of a client with this name.
fn handshake(name: Option<&str>, server_hello: &[u8]) -> Result<(), CloseReason> {
    let now = Instant::now();
    let mut client = TestEndpoint::new(Role::Connector, Limits::default(), now);
    client.connection = client.connection.skip_starting(true).expect_cluster(name.map(Into::into));
    client.transmit();
    assert!(!client.connection.can_open_call(), "no call precedes the hello of the server");

    client.receive(now, server_hello);
    match &client.drain_outputs()[..] {
        [ConnectionOutput::Ready] => Ok(()),
        [ConnectionOutput::Closed(reason)] => {
            assert!(!client.connection.can_open_call() && client.transmit().is_empty());
            Err(reason.clone())
        }
        other => panic!("{other:?}"),
    }
}

fn other_cluster(theirs: &str, ours: &str) -> Result<(), CloseReason> {
    Err(CloseReason::OtherCluster { theirs: theirs.to_owned(), ours: ours.to_owned() })
}

#[test]
fn the_name_follows_the_node_id() {
    let expected = parse_dump(include_str!("golden/hello-cluster-name.txt"));
    assert_eq!(server_hello(Some("shop"), 0, TERMS)[64..], expected);
}

#[test]
fn a_client_refuses_only_a_server_with_another_name() {
    for (client, server) in
        [(None, None), (None, Some("shop")), (Some("shop"), None), (Some("shop"), Some("shop"))]
    {
        assert_eq!(handshake(client, &server_hello(server, 3, TERMS)), Ok(()), "{client:?} {server:?}");
    }

    for name in ["Shop", "shop ", "sho", ""] {
        assert_eq!(handshake(Some("shop"), &server_hello(Some(name), 3, TERMS)), other_cluster(name, "shop"));
    }
}

#[test]
fn a_client_that_skips_the_name_reads_the_same_hello() {
    for node in [None, Some(Uuid::from_u128(7))] {
        let decode = |name| {
            let mut bytes = server_hello(name, 3, HandoverTerms { node, ..TERMS });
            let (hello, methods) = Hello::decode(&mut bytes).unwrap().unwrap();
            (hello, methods.with_cluster(None), bytes)
        };
        assert_eq!(decode(Some("shop")), decode(None));
    }
}

#[test]
fn long_names_differ_although_the_hello_has_room_only_for_their_start() {
    let [production, staging] = ["production", "staging"].map(|stage| format!("{}{stage}", "x".repeat(300)));

    for (method_count, shown) in [(3, 255), (1_000, 17)] {
        let hello = server_hello(Some(&production), method_count, TERMS);
        assert!(hello.len() <= 26 + EXTENSION_MAX);

        assert_eq!(handshake(Some(&production), &hello), Ok(()));
        assert_eq!(handshake(Some(&staging), &hello), other_cluster(&production[..shown], &staging));
    }
}

#[test]
fn a_starting_server_announces_its_cluster() {
    let reply = |name| Hello::starting_reply(&Limits::default(), name);

    assert_eq!(handshake(Some("shop"), &reply(Some("billing"))), other_cluster("billing", "shop"));
    for (client, server) in [(Some("shop"), Some("shop")), (Some("shop"), None), (None, Some("shop"))] {
        assert_eq!(handshake(client, &reply(server)), Err(CloseReason::Starting));
    }
}

#[test]
fn the_error_escapes_the_name_of_the_server() {
    let error = handshake(Some("shop"), &server_hello(Some("a\nb"), 0, TERMS)).unwrap_err();
    assert!(error.to_string().contains(r"`a\nb`, and not to `shop`"), "{error}");
}
