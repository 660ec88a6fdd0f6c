//! Clients that send invalid bytes, send nothing, or do not read.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{Address, Limits, MethodId, transport::Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::test_server::{TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn invalid_input_on_the_port_does_not_affect_other_clients() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0; 64],
        b"RpcN\x02\x02\x01\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ] {
        let mut stream = test_server.client_host.connect(&Address::from(test_server.addr)).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut rest)).await;
        assert!(closed.is_ok(), "the server closes the connection after {garbage:?}");
        assert_eq!(bench.echo("fine".into()).await.unwrap(), "fine");
    }
}

/// The client sends calls of 36 bytes each, and does not read the responses of 1 MiB each.
#[tokio::test(start_paused = true)]
async fn stops_starting_calls_for_a_client_that_does_not_read() {
    let started = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&started);
    let blob = move |_| {
        count.fetch_add(1, Ordering::SeqCst);
        async { Ok(Bytes::from(vec![0; 1 << 20])) }
    };
    let test_server = TestServer::with_settings(|server| server.register("blob", blob)).await;
    let mut stream = test_server.client_host.connect(&test_server.addr.into()).await.unwrap();
    let hello = *b"RpcN\x02\x02\x01\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x04\0\0\0";
    stream.write_all(&hello).await.unwrap();
    let method = u64::from_str_radix(&MethodId::from_name("blob").to_string(), 16).unwrap();
    for call in 0..1000u64 {
        let id = (call + 1) << 24 | call << 1;
        let head = [&20u32.to_le_bytes()[..], &[1, 1], &20u16.to_le_bytes(), &id.to_le_bytes()].concat();
        stream
            .write_all(&[&head[..], &method.to_le_bytes(), &u64::MAX.to_le_bytes(), &[0; 4]].concat())
            .await
            .unwrap();
    }
    wait_for_delivery().await;
    let max = Limits::default().unsent_bytes_max >> 20;
    assert!((1..=4 * max).contains(&started.load(Ordering::SeqCst)), "{started:?} of 1000 calls started");
    // The remaining calls run when the client reads.
    let mut read = 0;
    while read < 20 << 20 {
        read += stream.read(&mut vec![0; 1 << 20]).await.unwrap();
    }
    assert!(started.load(Ordering::SeqCst) >= 20, "{started:?}");
}

#[tokio::test(start_paused = true)]
async fn closes_a_silent_connection_after_the_handshake_timeout() {
    let test_server = TestServer::new().await;
    let mut stream = test_server.client_host.connect(&Address::from(test_server.addr)).await.unwrap();
    let start = tokio::time::Instant::now();
    assert_eq!(stream.read(&mut [0; 1]).await.unwrap(), 0);
    let limit = Limits::default().handshake_timeout;
    assert!((limit..limit + Duration::from_millis(10)).contains(&start.elapsed()), "{:?}", start.elapsed());
}
