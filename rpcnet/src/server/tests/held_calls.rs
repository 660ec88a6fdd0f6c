//! Calls that have arrived and wait until earlier responses are written.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::JoinSet,
    time::sleep,
};

use crate::{
    CallOptions, Channel, Limits, Server,
    transport::{Transport, memory::MemoryNetwork},
    wire::{CallHead, Connection, Role, WriteStatus},
};

#[tokio::test(start_paused = true)]
async fn a_timer_starts_no_calls_while_the_client_does_not_read() {
    let (network, started) = (MemoryNetwork::new(1), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&started);
    let server = Server::builder()
        .limits(Limits { unsent_bytes_max: 1000, ..Limits::default() })
        .transport(network.host([10, 0, 0, 1]))
        .register("export", move |_| {
            counter.fetch_add(1, Relaxed);
            async { Ok(vec![0; 1 << 20].into()) }
        });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());
    let channel = Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2]));
    let channel = channel.connect().await.unwrap();
    network.disconnect_one_way([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
    // One of the held calls times out each second.
    for seconds in (1..=20).rev() {
        let channel = channel.with(CallOptions::new().timeout(Duration::from_secs(seconds)));
        tokio::spawn(async move { channel.call("export", "").await });
    }
    sleep(Duration::from_secs(5)).await;
    assert_eq!(started.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pong_does_not_overtake_the_rejection_of_an_upload() {
    let (host, now) = (MemoryNetwork::new(1).host([10, 0, 0, 1]), std::time::Instant::now());
    tokio::spawn(Server::builder().transport(host.clone()).bind("10.0.0.1:80").await.unwrap().serve());
    let mut stream = host.connect(&"10.0.0.1:80".into()).await.unwrap();
    let mut exchange = async |client: &mut Connection| {
        let (mut sent, mut received) = (BytesMut::new(), BytesMut::with_capacity(64 << 10));
        client.poll_transmit_bytes(&mut sent);
        stream.write_all(&sent).await.unwrap();
        stream.read_buf(&mut received).await.unwrap();
        client.handle_bytes(now, &mut received);
    };
    let mut client = Connection::new(Role::Connector, Limits::default(), now);
    exchange(&mut client).await;
    let head = CallHead { streaming: true, items_follow: true, ..CallHead::plain("unknown") };
    let [.., last] = [(); 50].map(|()| client.open_call(now, &head, &Bytes::new()).unwrap());
    let mut ping = None;
    while client.await_acceptance(last, &mut ping) == WriteStatus::Blocked {
        exchange(&mut client).await;
    }
    assert_eq!(client.await_acceptance(last, &mut ping), WriteStatus::Closed);
}

#[tokio::test(start_paused = true)]
async fn held_calls_leave_the_permits_to_other_clients_and_run_when_their_client_reads() {
    let network = MemoryNetwork::new(1);
    let server = Server::builder()
        .limits(Limits { unsent_bytes_max: 1000, ..Limits::default() })
        .concurrent_calls_max(1)
        .queued_calls_max(0)
        .transport(network.host([10, 0, 0, 1]))
        .register("export", |_| async { Ok(vec![0; 1 << 20].into()) });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());

    let connect = |host| Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, host])).connect();
    let (stalled, other) = (connect(2).await.unwrap(), connect(3).await.unwrap());
    network.disconnect_one_way([10, 0, 0, 1].into(), [10, 0, 0, 2].into());

    let mut calls = JoinSet::new();
    for _ in 0..20 {
        let channel = stalled.clone();
        calls.spawn(async move { channel.call("export", "").await.unwrap() });
    }
    sleep(Duration::from_secs(1)).await;
    other.call("export", "").await.unwrap();

    network.heal();
    calls.join_all().await;
}
