//! Unix domain sockets and the in-memory network.

use std::time::Duration;

use rpcnet::{CallOptions, Channel, Server, transport::memory::MemoryNetwork};

fn echo_server() -> rpcnet::ServerBuilder {
    Server::builder().register("echo", |bytes| async move { Ok(bytes) })
}

#[cfg(unix)]
#[tokio::test]
async fn unix_domain_socket() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("echo.sock");
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let stopped = async move { drop(stopped.await) };
    let server = echo_server().bind(&path).await?;
    let address = server.local_addr(); // "unix:" and the path
    let serving = tokio::spawn(server.serve_with_shutdown(stopped));
    let channel = Channel::connect(address).await?;
    assert_eq!(channel.call("echo", "hello").await?, "hello");
    drop((channel, stop));
    serving.await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn in_memory_network() -> Result<(), Box<dyn std::error::Error>> {
    // ANCHOR: memory
    let network = MemoryNetwork::new(7); // the seed for random losses
    let (server_host, client_host) = (network.host([10, 0, 0, 1]), network.host([10, 0, 0, 2]));
    let server = echo_server().transport(server_host.clone()).bind("10.0.0.1:7000").await?;
    tokio::spawn(server.serve());
    let channel = Channel::builder("10.0.0.1:7000").transport(client_host.clone()).connect().await?;
    assert_eq!(channel.call("echo", "hello").await?, "hello");

    network.disconnect(client_host.ip(), server_host.ip());
    let channel = channel.with(CallOptions::new().timeout(Duration::from_secs(5)));
    assert!(channel.call("echo", "hello").await.is_err()); // takes no real time
    // ANCHOR_END: memory
    Ok(())
}
