//! A stream of tokens continues when its process is killed.

use std::process::Stdio;

use anyhow::{Context, Result};
use rpcnet_app::App;
use rpcnet_callers::samples::SamplesClient;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

/// Starts a server that stalls after this many tokens, and returns its RPC address.
async fn start_server(stall_after: u8) -> Result<(Child, String)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_samples-server"));
    command.env("STALL_AFTER", stall_after.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut server = command.kill_on_drop(true).spawn()?;

    let mut line = String::new();
    BufReader::new(server.stdout.as_mut().context("no output")?).read_line(&mut line).await?;
    let (_, address) = line.trim().split_once("rpc=").context("no address")?;
    Ok((server, address.to_owned()))
}

#[tokio::test]
async fn tokens_continue_after_sigkill() -> Result<()> {
    let ((mut first, first_address), (_second, second_address)) =
        (start_server(3).await?, start_server(99).await?);
    let workers = format!("{first_address},{second_address}");
    let client = App::from_vars([("RPCNET_WORKERS", &*workers)])?.connect().await?;
    let client = client.ready_timeout(std::time::Duration::from_secs(60));

    // The first server gets some of the streams.
    let samples = SamplesClient::new(client.clone());
    let is_on_first = || {
        let workers = client.registry().workers();
        workers.iter().any(|worker| worker.addr.to_string() == first_address && worker.in_flight() > 0)
    };
    let mut tokens = samples.watch_tokens(6, Vec::new()).await?;
    while !is_on_first() {
        tokens = samples.watch_tokens(6, Vec::new()).await?;
    }

    let mut received = Vec::new();
    while let Some(token) = tokens.next().await {
        received.push(token?);
        if received.len() == 3 {
            first.kill().await?;
        }
    }
    assert_eq!(received, [1, 2, 4, 8, 16, 32]);
    Ok(())
}
