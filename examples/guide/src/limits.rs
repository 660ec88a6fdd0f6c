//! The example code of the chapter on limits, and the defaults that the chapter lists.

use std::{fs, path::Path, time::Duration};

use rpcnet::{Channel, Limits, Reason, prelude::*};

#[rpc_trait]
trait Echo {
    async fn echo(&self, text: String) -> rpcnet::Result<String>;
}

struct EchoService;

impl Echo for EchoService {
    async fn echo(&self, text: String) -> rpcnet::Result<String> {
        Ok(text)
    }
}

// ANCHOR: set
#[tokio::test]
async fn a_client_respects_the_limits_of_the_server() -> rpcnet::Result<()> {
    let mut limits = Limits::default();
    limits.message_bytes_max = 1000;
    let server =
        Server::builder().service(EchoServer::new(EchoService)).limits(limits).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let channel = Channel::connect(address).await?;
    let error = EchoClient::new(channel).echo("x".repeat(2000)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));
    assert!(error.to_string().contains("Limits::message_bytes_max"));
    Ok(())
}
// ANCHOR_END: set

fn format_bytes(bytes: usize) -> String {
    match (bytes >> 20, bytes >> 10) {
        (0, kib) => format!("{kib} KiB"),
        (mib, _) => format!("{mib} MiB"),
    }
}

fn format_seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs())
}

#[test]
fn the_chapter_lists_the_defaults() {
    let limits = Limits::default();
    let defaults = [
        ("message_bytes_max", format_bytes(limits.message_bytes_max as usize)),
        ("calls_max", limits.calls_max.to_string()),
        ("streams_max", limits.streams_max.to_string()),
        ("stream_window", format_bytes(limits.stream_window as usize)),
        ("buffered_bytes_max", format_bytes(limits.buffered_bytes_max)),
        ("unsent_bytes_max", format_bytes(limits.unsent_bytes_max)),
        ("queued_bytes_max", format_bytes(limits.queued_bytes_max)),
        ("handshake_timeout", format_seconds(limits.handshake_timeout)),
        ("keepalive_interval", format_seconds(limits.keepalive_interval)),
        ("keepalive_timeout", format_seconds(limits.keepalive_timeout)),
        ("connections_max", Server::CONNECTIONS_MAX_DEFAULT.to_string()),
        ("concurrent_calls_max", Server::CONCURRENT_CALLS_MAX_DEFAULT.to_string()),
        ("queued_calls_max", Server::QUEUED_CALLS_MAX_DEFAULT.to_string()),
        ("request_bytes_max", format!("{} GiB", Server::REQUEST_BYTES_MAX_DEFAULT >> 30)),
        ("shutdown_timeout", format_seconds(Server::SHUTDOWN_TIMEOUT_DEFAULT)),
    ];
    let chapter = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../book/src/operations/limits.md");
    let chapter = fs::read_to_string(chapter).unwrap();
    for (setting, default) in &defaults {
        assert!(chapter.contains(&format!("| `{setting}` | {default} |")), "`{setting}` is {default}");
    }
    let rows = chapter.lines().filter(|line| line.starts_with("| `")).count();
    assert_eq!(rows, defaults.len(), "a limit is missing in the chapter or in this test");
}
