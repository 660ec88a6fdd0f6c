//! Serves `Samples` and `Basics` on ports that the system chooses. Prints `http=ADDRESS rpc=ADDRESS`, and ends when stdin closes.
//! The arguments are the origins from which browsers may call. With `STALL_AFTER=N`, a stream stalls after N tokens, and the server
//! prints `stalled`.

use rpcnet::Server;
use rpcnet_callers::samples::{BasicsServer, SampleService, SamplesServer};
use rpcnet_http::{HttpExt, HttpServer};
use tokio::io;

const ANY_PORT: &str = "127.0.0.1:0";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let origins = Vec::from_iter(std::env::args().skip(1));
    let stall_after = std::env::var("STALL_AFTER").ok().map(|tokens| tokens.parse()).transpose()?;
    let http =
        HttpServer::builder().allow_origins(origins.iter().map(String::as_str))?.bind(ANY_PORT).await?;
    let server = Server::builder()
        .service(SamplesServer::new(SampleService::stalling_after(stall_after)))
        .service(BasicsServer::new(SampleService::default()))
        .serve_schema()
        .http(&http)
        .bind(ANY_PORT)
        .await?;

    let rpc_address = server.local_addr();
    let handle = server.handle();
    tokio::spawn(server.serve());
    while !handle.is_serving() {
        tokio::task::yield_now().await;
    }

    println!("http={} rpc={rpc_address}", http.local_addr());
    io::copy(&mut io::stdin(), &mut io::sink()).await?;
    Ok(())
}
