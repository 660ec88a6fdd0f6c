//! Several processes with the same id, and nodes that announce the id of another one.

use std::net::SocketAddr;

use super::super::limits::{CLOCK_GENERATION_MAX, GENERATION_STEP_MAX};
use super::super::message::{DatagramBody, DatagramWriter, encode_update};
use super::super::table::{MemberRecord, MemberUpdate};
use super::super::{Generation, IDENTITY_TAG, NodeState, StreamFailure};
use super::refutation::envelope_from;
use super::simulation::{SimulatedCluster, addr, id, ms, secs};
use crate::test_support::environment::sweep_size;

/// Node `from` sends all other nodes a changed version of the record of node `subject`.
fn announce(
    cluster: &mut SimulatedCluster,
    from: usize,
    subject: usize,
    change: impl FnOnce(&mut MemberRecord),
) {
    let mut record = cluster.hosts[subject].membership.local_record();
    change(&mut record);
    let update = MemberUpdate::Full(record.into());
    for receiver in (0..cluster.hosts.len()).filter(|&index| index != from) {
        let sequence = cluster.hosts[from].membership.next_sequence();
        let mut writer = DatagramWriter::new(&envelope_from(cluster, from), sequence, DatagramBody::Gossip);
        assert!(writer.push(&encode_update(&update)));
        cluster.inject_datagram(receiver, &writer.finish());
    }
}

/// Returns the addresses that the running nodes with unique ids have for a node, without duplicates.
fn known_addrs(cluster: &SimulatedCluster, subject: usize) -> Vec<SocketAddr> {
    let has_own_id = |&index: &usize| cluster.hosts[index].membership.local_id() == id(index);
    let observers = cluster.running_nodes().filter(has_own_id);
    let addrs = observers.filter_map(|index| cluster.hosts[index].view.get(&id(subject)));
    let mut addrs: Vec<_> = addrs.map(|node| node.addr).collect();
    addrs.sort();
    addrs.dedup();
    addrs
}

#[test]
fn a_node_keeps_its_address_while_it_responds_there() {
    let mut cluster = SimulatedCluster::converged(4, 1);
    for generation in [5_000, CLOCK_GENERATION_MAX, CLOCK_GENERATION_MAX + GENERATION_STEP_MAX, u64::MAX] {
        announce(&mut cluster, 3, 1, |record| {
            record.generation = Generation(generation);
            record.profile.addr = addr(3);
        });
        cluster.run_for(secs(10));
        assert_eq!(known_addrs(&cluster, 1), [addr(1)], "generation {generation}");
        assert!(cluster.hosts[0].membership.claims_rejected() > 0);
    }
    assert!(cluster.all_views_have(4));
}

#[test]
fn a_record_of_the_same_generation_does_not_move_a_node() {
    let mut cluster = SimulatedCluster::converged(4, 1);
    announce(&mut cluster, 3, 1, |record| record.profile.addr = addr(77));
    assert_eq!(known_addrs(&cluster, 1), [addr(1)]);
    assert_eq!(cluster.hosts[0].membership.claims_rejected(), 1);
    cluster.run_for(secs(20));
    assert_eq!(known_addrs(&cluster, 1), [addr(1)]);
    assert!(cluster.all_views_have(4));
}

#[test]
fn only_the_node_itself_changes_its_rpc_address_and_identity() {
    let mut cluster = SimulatedCluster::converged(4, 3);
    let has_known_endpoints = |cluster: &SimulatedCluster, identity: Option<&str>| {
        cluster.running_nodes().all(|index| {
            let node = &cluster.hosts[index].view[&id(1)];
            node.rpc_addr.is_none() && node.tag(IDENTITY_TAG) == identity
        })
    };
    for generation_step in [0, 1, 1_000] {
        announce(&mut cluster, 3, 1, |record| {
            record.generation.0 += generation_step;
            record.profile.rpc_addr = Some(addr(3));
        });
        announce(&mut cluster, 3, 1, |record| {
            record.generation.0 += generation_step;
            record.tags.set(IDENTITY_TAG, "attacker").unwrap();
        });
        for _ in 0..100 {
            assert!(has_known_endpoints(&cluster, None), "{generation_step} generations later");
            cluster.run_for(ms(100));
        }
    }
    cluster.with_membership(1, |membership, now| membership.set_tag(now, IDENTITY_TAG, "renewed")).unwrap();
    let is_changed = |cluster: &SimulatedCluster| {
        cluster.all_views_have(4) && has_known_endpoints(cluster, Some("renewed"))
    };
    assert!(cluster.run_until(secs(5), is_changed).is_some());
}

#[test]
fn a_node_replaces_a_wrong_address_of_the_same_generation_that_a_member_learned_first() {
    let mut cluster = SimulatedCluster::converged(4, 2);
    let joining = cluster.start_node(&[addr(0)]);
    let mut record = cluster.hosts[joining].membership.local_record();
    record.profile.addr = addr(77);
    let update = MemberUpdate::Full(record.into());
    let sequence = cluster.hosts[3].membership.next_sequence();
    let mut writer = DatagramWriter::new(&envelope_from(&cluster, 3), sequence, DatagramBody::Gossip);
    assert!(writer.push(&encode_update(&update)));
    cluster.inject_datagram(2, &writer.finish());
    assert_eq!(cluster.hosts[2].view[&id(joining)].addr, addr(77));
    let corrected = cluster.run_until(secs(10), |cluster| {
        cluster.all_views_have(5) && known_addrs(cluster, joining) == [addr(joining)]
    });
    assert!(corrected.is_some());
}

#[test]
fn a_restarted_node_replaces_every_accepted_generation() {
    for generation in [CLOCK_GENERATION_MAX, CLOCK_GENERATION_MAX + GENERATION_STEP_MAX, u64::MAX] {
        let mut cluster = SimulatedCluster::converged(4, 2);
        cluster.exit_process(1);
        cluster.run_for(secs(5));
        announce(&mut cluster, 3, 1, |record| {
            record.generation = Generation(generation);
            record.profile.addr = addr(77);
        });
        cluster.run_for(secs(1));
        cluster.restart(1, addr(1), &[addr(0)]);
        let joined = cluster
            .run_until(secs(20), |cluster| cluster.all_views_have(4) && known_addrs(cluster, 1) == [addr(1)]);
        assert!(joined.is_some(), "generation {generation}");
    }
}

#[test]
fn a_second_process_with_the_same_id_joins_only_after_the_first_one_has_ended() {
    for (seed, generation) in [(3, 1_001), (4, 2_000), (5, 5)] {
        let mut cluster = SimulatedCluster::converged(4, seed);
        let before = cluster.event_log.len();
        let copy = cluster.start_copy(1, Generation(generation), &[addr(0), addr(1)]);
        cluster.run_for(secs(60));
        let events: Vec<_> =
            cluster.event_log[before..].iter().filter(|logged| logged.observer != copy).collect();
        assert!(events.is_empty(), "{events:?}");
        assert!(!cluster.hosts[copy].has_joined && cluster.hosts[copy].view.len() == 1);
        let failures: Vec<_> = cluster
            .seeds_unreachable
            .iter()
            .filter(|failed| failed.0 == copy && failed.1 == addr(0))
            .collect();
        assert_eq!(failures[0].2, StreamFailure::IdInUse { addr: addr(1), confirmed: false });
        assert_eq!(failures[1].2, StreamFailure::IdInUse { addr: addr(1), confirmed: true });
        assert!(
            !cluster.hosts[copy].membership.quorum().held,
            "a rejected process must not act as the cluster"
        );

        cluster.exit_process(1);
        let joined = cluster.run_until(secs(30), |cluster| cluster.all_views_have(4));
        assert!(joined.is_some(), "generation {generation}");
        assert_eq!(known_addrs(&cluster, 1), [addr(copy)]);
    }
}

#[test]
fn one_of_two_processes_with_the_same_id_stops_if_both_were_accepted() {
    for seed in 0..sweep_size(3, 20) {
        let mut cluster = SimulatedCluster::converged(5, seed);
        // Both join at the same time, at different members.
        let first = cluster.start_copy(9, Generation(2_000), &[addr(0)]);
        let second = cluster.start_copy(9, Generation(2_000 + seed % 3), &[addr(1)]);
        cluster.run_for(secs(40));
        let event_count = cluster.event_log.len();
        cluster.run_for(secs(60));
        let events = &cluster.event_log[event_count..];
        assert!(events.is_empty(), "seed {seed}: {events:?}");
        assert_eq!(known_addrs(&cluster, 9).len(), 1, "seed {seed}");
        let joined =
            [first, second].map(|index| cluster.is_running(index) && cluster.hosts[index].has_joined);
        assert_eq!(joined.iter().filter(|&&joined| joined).count(), 1, "seed {seed}");
        assert!((0..5).all(|index| cluster.state(index, 9) == Some(NodeState::Alive)), "seed {seed}");
    }
}

#[test]
fn nodes_ignore_loopback_addresses_of_other_hosts() {
    let mut cluster = SimulatedCluster::converged(3, 6);
    let loopback = SocketAddr::from(([127, 0, 0, 1], 7_946));
    announce(&mut cluster, 2, 1, |record| {
        record.id = id(71);
        record.profile.addr = addr(71);
        record.profile.rpc_addr = Some(loopback);
    });
    assert_eq!(cluster.hosts[0].view[&id(71)].rpc_addr, None);
    announce(&mut cluster, 2, 1, |record| {
        record.id = id(70);
        record.profile.addr = loopback;
    });
    assert_eq!(cluster.state(0, 70), None);
    cluster.restart(2, loopback, &[addr(0)]);
    cluster.run_for(secs(1));
    assert!(cluster.seeds_unreachable.contains(&(2, addr(0), StreamFailure::LoopbackAddr)));
}

#[test]
fn a_broken_link_gives_a_copy_no_way_into_the_cluster() {
    let mut cluster = SimulatedCluster::converged(4, 7);
    cluster.block_link(0, 1);
    cluster.block_link(1, 0);
    cluster.run_for(secs(10));

    cluster.start_copy(1, Generation(5_000), &[addr(0)]);
    for _ in 0..60 {
        cluster.run_for(secs(1));
        assert_eq!(known_addrs(&cluster, 1), [addr(1)]);
    }
}
