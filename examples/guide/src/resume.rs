//! Streams that continue on another worker.

use std::time::Duration;

// ANCHOR: trait
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Event {
    number: u64,
    text: String,
}

#[rpc_trait]
trait Events {
    /// Streams the events of a topic after `after`, or all of them.
    #[rpc(read, resume = "after")]
    async fn follow(&self, topic: String, after: Option<Event>) -> rpcnet::Result<Streaming<Event>>;
}
// ANCHOR_END: trait

/// A database that all workers share.
#[derive(Clone)]
struct Database;

impl Database {
    async fn wait_for_event(&self, topic: &str, number: u64) -> Event {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Event { number, text: format!("{topic} {number}") }
    }
}

struct EventService {
    database: Database,
}

// ANCHOR: implement
impl Events for EventService {
    async fn follow(&self, topic: String, after: Option<Event>) -> rpcnet::Result<Streaming<Event>> {
        let first = after.map_or(0, |event| event.number + 1);
        let database = self.database.clone();

        Ok(Streaming::new(futures_util::stream::unfold(first, move |number| {
            let (database, topic) = (database.clone(), topic.clone());
            async move { Some((database.wait_for_event(&topic, number).await, number + 1)) }
        })))
    }
}
// ANCHOR_END: implement

#[expect(dead_code, reason = "it reads the environment")]
async fn print_events() -> rpcnet::Result<()> {
    // ANCHOR: read
    let client = EventsClient::new(App::from_env()?.connect().await?);
    let mut events = client.follow("orders".to_owned(), None).await?;
    while let Some(event) = events.next().await {
        println!("{}", event?.text); // each event once, in order, from any worker
    }
    // ANCHOR_END: read
    Ok(())
}

// ANCHOR: positions
#[derive(Serialize, Deserialize)]
struct Chunk {
    end: u64,
    bytes: Vec<u8>,
}

#[rpc_trait]
trait Media {
    /// `offset` gets the field `end` of the last chunk.
    #[rpc(read, resume = "offset", cursor = "end")]
    async fn download(&self, file: String, offset: Option<u64>) -> rpcnet::Result<Streaming<Chunk>>;

    /// `so_far` gets all tokens that the reader has received.
    #[rpc(read, resume = "so_far")]
    async fn complete(&self, prompt: String, so_far: Vec<String>) -> rpcnet::Result<Streaming<String>>;
}
// ANCHOR_END: positions

#[tokio::test(start_paused = true)]
async fn the_events_continue_on_another_worker() -> rpcnet::Result<()> {
    // ANCHOR: test
    let cluster = TestCluster::new(1);
    let worker = async |settings: AppBuilder| {
        let service = EventsServer::new(EventService { database: Database });
        settings.bind().await.map(|app| app.service(service))
    };
    let first = cluster.app("first").start(worker).await?;

    let client = EventsClient::new(cluster.app("caller").connect().await?.client());
    let mut events = client.follow("orders".to_owned(), None).await?;
    assert_eq!(events.next().await.unwrap()?.number, 0);

    cluster.app("second").start(worker).await?;
    tokio::time::sleep(Duration::from_secs(1)).await; // the caller learns of it
    first.kill();
    assert_eq!(events.next().await.unwrap()?.number, 1);
    // ANCHOR_END: test
    Ok(())
}
