//! Deadlines and cancellation in a chain of two services, and a keyed call that continues without its client.

use std::{sync::Arc, time::Duration};

use rpcnet::{Reason, prelude::*};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Calls the image store.
#[rpc_trait]
trait Images {
    /// Fetches the image from the store.
    #[rpc(read)]
    async fn resize(&self, ctx: Context, image: String) -> rpcnet::Result<String>;

    /// Runs once per request id, and to its end even if the client cancels the call.
    async fn publish(&self, request_id: Uuid, image: String) -> rpcnet::Result<String>;
}

#[rpc_trait]
trait ImageStore {
    /// Never returns.
    #[rpc(read)]
    async fn fetch(&self, ctx: Context, item: String) -> rpcnet::Result<String>;
}

/// Sends the events of both servers to `main`.
type EventSender = UnboundedSender<String>;

/// Logs when it is dropped, together with the handler that owns it.
struct DropLogger(EventSender, &'static str);

impl Drop for DropLogger {
    fn drop(&mut self) {
        // Fails only when the program exits.
        let _ = self.0.send(format!("{}: handler dropped", self.1));
    }
}

struct ImageStoreService(EventSender);

impl ImageStore for ImageStoreService {
    async fn fetch(&self, ctx: Context, _item: String) -> rpcnet::Result<String> {
        let is_short = ctx.time_remaining().is_some_and(|left| left < Duration::from_secs(60));
        self.0
            .send(format!("store: deadline in {} than a minute", if is_short { "less" } else { "more" }))?;
        let _dropped = DropLogger(self.0.clone(), "store");
        std::future::pending().await
    }
}

struct ImagesService {
    log: EventSender,
    store: ImageStoreClient,
    publish_permits: Arc<tokio::sync::Semaphore>,
}

impl Images for ImagesService {
    async fn resize(&self, _ctx: Context, image: String) -> rpcnet::Result<String> {
        let _dropped = DropLogger(self.log.clone(), "images");
        // Inherits the deadline of the current call.
        Ok(self.store.fetch(image).await?)
    }

    async fn publish(&self, _request_id: Uuid, image: String) -> rpcnet::Result<String> {
        self.log.send("images: publishing".to_owned())?;
        self.publish_permits.acquire().await?.forget();
        Ok(format!("{image} published"))
    }
}

/// Starts both servers. Returns a client of `Images`, and the semaphore that `publish` waits for.
async fn start_servers(log: &EventSender) -> rpcnet::Result<(ImagesClient, Arc<tokio::sync::Semaphore>)> {
    let store = Server::builder()
        .service(ImageStoreServer::new(ImageStoreService(log.clone())))
        .bind("127.0.0.1:0")
        .await?;
    let store_address = store.local_addr();
    tokio::spawn(store.serve());
    let permits = Arc::new(tokio::sync::Semaphore::new(0));
    // The shorter deadline of the current call takes precedence over this timeout.
    let options = CallOptions::new().timeout(Duration::from_secs(3600));
    let store = ImageStoreClient::new(Channel::builder(store_address).options(options).connect().await?);
    let service = ImagesService { log: log.clone(), store, publish_permits: Arc::clone(&permits) };
    let server = Server::builder().service(ImagesServer::new(service)).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());
    Ok((ImagesClient::connect(address).await?, permits))
}

/// Prints the next `count` events, sorted, because the order of events on two servers varies.
async fn print_events(log: &mut UnboundedReceiver<String>, count: usize) {
    let mut lines = Vec::new();
    while lines.len() < count {
        lines.extend(log.recv().await);
    }
    lines.sort();
    lines.iter().for_each(|line| println!("  {line}"));
}

/// Calls `resize` with a timeout of 500 ms.
async fn call_with_short_deadline(images: &ImagesClient, events: &mut UnboundedReceiver<String>) {
    let images = images.with(CallOptions::new().timeout(Duration::from_millis(500)));
    let result = images.resize("logo.png".into()).await;
    print_events(events, 3).await;
    match result {
        Err(CallError::OutcomeUnknown(status)) if status.reason() == Reason::DeadlineExceeded => {
            println!("  client: deadline exceeded, the method may have run");
        }
        other => println!("  client: {other:?}"),
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let (log, mut events) = unbounded_channel();
    let (images, permits) = start_servers(&log).await?;

    println!("timeout of 500 ms:");
    call_with_short_deadline(&images, &mut events).await;

    println!("cancelled call:");
    let call = tokio::spawn({
        let images = images.clone();
        async move { images.resize("logo.png".into()).await }
    });
    print_events(&mut events, 1).await; // the call has reached the store
    call.abort();
    print_events(&mut events, 2).await;

    println!("cancelled call with a request id:");
    let id = Uuid::new_v4();
    let call = tokio::spawn({
        let images = images.clone();
        async move { images.publish(id, "logo.png".into()).await }
    });
    print_events(&mut events, 1).await;
    call.abort();
    permits.add_permits(1);
    println!("  client, retry: {}", images.publish(id, "logo.png".into()).await?);
    Ok(())
}
