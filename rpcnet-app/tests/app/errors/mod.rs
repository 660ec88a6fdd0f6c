//! The causes of failures in logs and reports. Each test has its own methods, because the metrics belong to the process.

mod calls;
mod expiry;
mod readers;
mod secrets;
mod states;

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the answer of `why` during a series of calls.
async fn why_during<T>(client: &ResilientClient, name: &str, call: impl AsyncFn() -> T) -> String {
    let load = async {
        loop {
            call().await;
            sleep(SECOND / 50).await;
        }
    };
    tokio::select! {
        answer = client.why(name) => answer,
        never = load => never,
    }
}

/// Returns the first update of the live page that contains `part`.
async fn page_with(worker: &RunningApp, part: &str) -> String {
    let mut stream = TcpStream::connect(&worker.http).await.unwrap();
    stream.write_all(b"GET /events HTTP/1.0\r\nHost: localhost\r\n\r\n").await.unwrap();

    let (mut lines, mut last) = (BufReader::new(stream).lines(), String::new());
    let search = async {
        while !last.contains(part) {
            let line = lines.next_line().await.unwrap().unwrap();
            if line.starts_with("data:") {
                last = line;
            }
        }
    };
    assert!(timeout(60 * SECOND, search).await.is_ok(), "{last}");
    last
}
