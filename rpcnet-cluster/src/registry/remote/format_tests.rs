//! Compares the method and the messages of the registry feed with those of a release.

use std::collections::BTreeMap;

use rpcnet::{Channel, Codec, private::HasSchema};
use uuid::Uuid;

use super::{
    feed::encode_update,
    protocol::{FeedUpdate, ObservedNode, RegistryFeedClient, RemovedNode, WireNode},
};
use crate::{
    base::{Generation, Incarnation, Node, NodeId},
    test_support::fixture::Fixture,
};

const FIXTURE: Fixture<'_> = Fixture("92f950c/registry.txt");

fn nodes() -> Vec<WireNode> {
    let worker = Node {
        id: NodeId::new(Uuid::from_u128(0xa1a2)),
        label: "orders-1".into(),
        addr: "10.1.2.3:7946".parse().unwrap(),
        rpc_addr: Some("[2001:db8::4]:7001".parse().unwrap()),
        capacity: Some(640),
        tags: BTreeMap::from([("role".into(), "worker".into()), ("zone".into(), "eu-1".into())]).into(),
        generation: Generation(1_700_000_000_123),
        incarnation: Incarnation(5),
        degraded: true,
    };
    let client = Node { rpc_addr: None, capacity: None, degraded: false, ..worker.clone() };

    let observed =
        [ObservedNode { node: worker, suspected: false }, ObservedNode { node: client, suspected: true }];
    observed.iter().map(WireNode::from).collect()
}

#[test]
fn the_messages_of_the_feed_have_fixed_bytes() {
    let removed = |id, left| RemovedNode { id: Uuid::from_u128(id), left };
    for update in [
        FeedUpdate::Snapshot { version: 300, nodes: nodes(), is_last: true },
        FeedUpdate::Changed {
            version: 301,
            nodes: nodes(),
            removed: vec![removed(7, true), removed(8, false)],
        },
    ] {
        // A new kind of message does not compile here: add a sample for it.
        let name = match update {
            FeedUpdate::Snapshot { .. } => "feed.snapshot",
            FeedUpdate::Changed { .. } => "feed.changed",
        };
        let bytes = encode_update(&update);
        FIXTURE.assert_bytes(name, &bytes);

        let decoded: FeedUpdate = Codec::Bincode.decode(&bytes).unwrap();
        assert_eq!(decoded, update);
    }
}

#[test]
fn the_methods_of_the_feed_have_fixed_ids_and_fingerprints() {
    let (service, layouts) = RegistryFeedClient::<Channel>::service_layout();
    let methods = service.methods.iter().zip(layouts);
    let methods =
        methods.map(|(method, layout)| format!("{} {} {:08x}", method.path, method.id, layout.fingerprint()));
    FIXTURE.assert_value("feed.methods", methods.collect::<Vec<_>>());
}
