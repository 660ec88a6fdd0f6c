//! Limits on connections that do not finish their handshake.

use std::time::Duration;

use rpcnet::transport::{BoxStream, Transport};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::Instant,
};

use super::*;
use crate::test_server::wait_for_delivery;

/// The start of a TLS record that announces more bytes than follow.
const PARTIAL_HANDSHAKE: [u8; 9] = [22, 3, 1, 2, 0, 1, 0, 1, 252];

async fn open_partial_handshakes(fixture: &TlsTestNetwork, addr: SocketAddr, count: usize) -> Vec<BoxStream> {
    let host = fixture.network.host([10, 0, 0, 66]);
    let mut open = Vec::new();
    for _ in 0..count {
        let mut stream = host.connect(&addr.into()).await.unwrap();
        stream.write_all(&PARTIAL_HANDSHAKE).await.unwrap();
        wait_for_delivery().await;
        open.push(stream);
    }
    open
}

/// Returns the number of streams that the server has closed.
async fn count_closed(streams: &mut [BoxStream]) -> usize {
    let mut count = 0;
    for stream in streams {
        let read = tokio::time::timeout(Duration::from_millis(1), stream.read(&mut [0; 64])).await;
        count += usize::from(read.is_ok());
    }
    count
}

#[tokio::test(start_paused = true)]
async fn limits_unfinished_handshakes_and_accepts_new_clients() {
    let fixture = TlsTestNetwork::new();
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME]).handshakes_max(8)).await;
    let mut flood = open_partial_handshakes(&fixture, addr, 40).await;
    assert_eq!(count_closed(&mut flood).await, 32, "the oldest handshakes were not closed");
    assert_eq!(count_closed(&mut flood[..32]).await, 32);
    let client = connect(addr, fixture.tls_builder(2, &["spiffe://prod/x"])).await.unwrap();
    assert_eq!(client.knock().await.unwrap(), "spiffe://prod/x");
}

#[tokio::test(start_paused = true)]
async fn times_out_a_handshake_that_sends_single_bytes() {
    let fixture = TlsTestNetwork::new();
    let timeout = Duration::from_secs(3);
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME]).handshake_timeout(timeout)).await;
    let start = Instant::now();
    let mut slow = fixture.network.host([10, 0, 0, 66]).connect(&addr.into()).await.unwrap();
    for byte in PARTIAL_HANDSHAKE.into_iter().chain(std::iter::repeat(0)) {
        let written = slow.write_all(&[byte]).await;
        let pause = tokio::time::timeout(Duration::from_millis(500), slow.read_u8()).await;
        if pause.is_ok() || written.is_err() || start.elapsed() > 2 * timeout {
            break;
        }
    }
    assert!(start.elapsed() < timeout + Duration::from_secs(1), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn accepts_clients_while_other_handshakes_wait() {
    let fixture = TlsTestNetwork::new();
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME])).await;
    let _waiting = open_partial_handshakes(&fixture, addr, 20).await;
    let start = Instant::now();
    let client = connect(addr, fixture.tls_builder(2, &["spiffe://prod/x"])).await.unwrap();
    assert_eq!(client.knock().await.unwrap(), "spiffe://prod/x");
    assert!(start.elapsed() < Duration::from_millis(20), "{:?}", start.elapsed());
}
