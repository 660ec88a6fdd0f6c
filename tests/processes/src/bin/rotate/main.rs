//! Replaces the certificates and root certificates of a server and its clients while calls run:
//! `cargo run --release -p rpcnet-process-tests --bin rotate -- [--rotations 10] [--callers 8]`.
//!
//! Each rotation introduces a new certificate authority in three steps, as an operator would: trust both authorities, use
//! certificates of the new one, stop trusting the old one. The files are replaced in place, and server and clients reload them.
//! Meanwhile callers make calls over long-lived and new connections with mutual TLS. No call may fail, and a client with a
//! certificate of the old authority must be rejected afterwards.

mod call_load;
mod certificate_files;

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use rpcnet::{Channel, Server, transport::tls::Tls};

use self::{call_load::CallLoad, certificate_files::CertificateFiles};

/// Replaces the certificates of a server and its clients while calls run.
#[derive(Parser)]
struct Args {
    /// The number of new certificate authorities
    #[arg(long, default_value_t = 10)]
    rotations: u64,
    /// The number of concurrent callers. At least 2: one keeps its connection, and one reconnects
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(2..))]
    callers: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Args::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("rotate: {error}");
            ExitCode::FAILURE
        }
    }
}

type BoxResult<T> = Result<T, Box<dyn std::error::Error>>;

async fn run(Args { rotations, callers }: Args) -> BoxResult<bool> {
    let mut files = CertificateFiles::new()?;
    let (server_tls, client_tls) = (files.tls_for("server")?, files.tls_for("client")?);

    let server =
        Server::builder().register("echo", |bytes| async move { Ok(bytes) }).transport(server_tls.clone());
    let server = server.allow("echo", ["spiffe://rotate/client"]).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    let serving = tokio::spawn(server.serve());

    let load = CallLoad::start(callers, address.clone(), client_tls.clone());
    let started_at = std::time::Instant::now();
    let mut stale_refused = 0;
    for rotation in 1..=rotations {
        let stale_tls = files.stale_client()?;
        for step in files.rotation_steps()? {
            step.apply(&files)?;
            for tls in [&server_tls, &client_tls] {
                wait_for_reload(tls, (rotation - 1) * 3 + step.number()).await?;
            }
            load.wait_for_connections(100).await;
        }
        let is_rejected = Channel::builder(address.clone()).transport(stale_tls).connect().await.is_err();
        stale_refused += u64::from(is_rejected);
        println!("rotation {rotation:>2}: {}", load.progress_line());
    }
    let seconds = started_at.elapsed().as_secs_f64();
    let report = load.finish().await;
    serving.abort();
    report.errors.iter().for_each(|error| println!("call failed: {error}"));
    println!(
        "summary: calls={} failed={} rotations={rotations} connections={} stale_refused={stale_refused} worst_ms={} seconds={seconds:.1}",
        report.calls,
        report.failed,
        report.connections,
        report.longest_call.as_millis(),
    );
    Ok(report.failed == 0 && stale_refused == rotations)
}

/// Waits until the files were reloaded `reloads` times.
async fn wait_for_reload(tls: &Tls, reloads: u64) -> BoxResult<()> {
    let mut status = tls.status();
    let reloaded = status.wait_for(|status| status.reloads >= reloads);
    match tokio::time::timeout(Duration::from_secs(30), reloaded).await {
        Ok(result) => result.map(drop).map_err(Into::into),
        Err(_) => {
            Err(format!("the certificates were not reloaded within 30 s: {:?}", tls.status().borrow().error)
                .into())
        }
    }
}
