//! Handlers that block their thread.

use std::{
    sync::{Arc, Mutex, mpsc},
    time::{Duration, Instant},
};

use rpcnet::{Channel, Server};
use tokio::{
    runtime::{Builder, Runtime},
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
};

/// Longer than a handler may run on the task that reads its connection.
const WORK_DURATION: Duration = Duration::from_millis(1);

/// Long enough for any machine. The test only waits this long if it fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a server with the methods `work` and `release`.
///
/// With an empty argument, `work` computes for [`WORK_DURATION`]. Otherwise it sends a message to the returned channel
/// and blocks its thread until `release` is called.
fn start_server() -> (Runtime, std::net::SocketAddr, UnboundedReceiver<()>) {
    let ((release_sender, release_receiver), (blocked_sender, blocked_receiver)) =
        (mpsc::channel(), unbounded_channel());
    let release_receiver = Arc::new(Mutex::new(release_receiver));
    let work = move |argument: bytes::Bytes| {
        let (release, blocked) = (Arc::clone(&release_receiver), blocked_sender.clone());
        async move {
            if argument.is_empty() {
                let start = Instant::now();
                while start.elapsed() < WORK_DURATION {
                    std::hint::spin_loop();
                }
            } else {
                blocked.send(()).unwrap();
                release
                    .lock()
                    .unwrap()
                    .recv_timeout(TEST_TIMEOUT)
                    .expect("`release` runs while `work` blocks");
            }
            Ok(argument)
        }
    };
    let release = move |bytes| {
        let release = release_sender.clone();
        async move {
            release.send(()).unwrap();
            Ok(bytes)
        }
    };
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let server = Server::builder().register("work", work).register("release", release).bind("127.0.0.1:0");
    let server = runtime.block_on(server).unwrap();
    let address = server.local_addr();
    runtime.spawn(server.serve());
    (runtime, address.socket_addr().unwrap(), blocked_receiver)
}

#[test]
fn a_blocking_handler_does_not_delay_other_calls_on_its_connection() {
    let (_runtime, address, mut blocked) = start_server();
    let client = Builder::new_current_thread().enable_all().build().unwrap();
    client.block_on(async {
        let channel = Channel::connect(address).await.unwrap();
        // The server measures these calls and learns that the method may block.
        for _ in 0..3 {
            channel.call("work", Vec::new()).await.unwrap();
        }
        for _ in 0..20 {
            let work = tokio::spawn({
                let channel = channel.clone();
                async move { channel.call("work", vec![1]).await }
            });
            blocked.recv().await.unwrap();
            channel.call("release", Vec::new()).await.unwrap();
            work.await.unwrap().unwrap();
        }
    });
}
