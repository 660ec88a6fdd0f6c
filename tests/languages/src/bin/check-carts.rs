//! Starts three workers, runs the command in the arguments with their URLs, and reads the carts that it has filled.
//!
//! Without arguments, prints the schema.

use std::{collections::HashMap, sync::Arc, time::Duration};

use anyhow::ensure;
use rpcnet::{prelude::*, schema::Schema};
use rpcnet_app::{App, cluster::ResilientClient};
use serde::{Deserialize, Serialize};
use tokio::{
    process::Command,
    sync::{Mutex, Semaphore},
    task::JoinSet,
    time::{sleep, timeout},
};

const USERS: usize = 600;
const CONCURRENT_USERS: usize = 64;

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct User(String);

#[rpc_trait]
trait Carts {
    #[rpc(route = "user")]
    async fn add(&self, user: User, item: String) -> rpcnet::Result<()>;

    #[rpc(keyed, route = "user")]
    async fn add_once(&self, item: String, user: User) -> rpcnet::Result<()> {
        self.add(user, item).await
    }

    #[rpc(read, route = "user")]
    async fn items(&self, user: User) -> rpcnet::Result<Vec<String>>;
}

#[derive(Default)]
struct MemoryCarts(Mutex<HashMap<User, Vec<String>>>);

impl Carts for MemoryCarts {
    async fn add(&self, user: User, item: String) -> rpcnet::Result<()> {
        self.0.lock().await.entry(user).or_default().push(item);
        Ok(())
    }

    async fn items(&self, user: User) -> rpcnet::Result<Vec<String>> {
        Ok(self.0.lock().await.get(&user).cloned().unwrap_or_default())
    }
}

#[derive(Default)]
struct Workers {
    seed: String,
    urls: Vec<String>,
    clients: Vec<ResilientClient>,
}

impl Workers {
    /// Starts a worker, and waits until all workers know each other.
    async fn add(&mut self) -> anyhow::Result<()> {
        let app = App::from_vars([("RPCNET_SEEDS", &*self.seed)])?.bind().await?;
        self.seed = app.node().local_addr().to_string();
        self.urls.push(format!("http://{}", app.http().local_addr()));
        self.clients.push(app.client());
        tokio::spawn(app.service(CartsServer::new(MemoryCarts::default())).run_until(std::future::pending()));

        let serving = |client: &ResilientClient| {
            client.registry().workers().iter().filter(|worker| !worker.is_draining()).count()
        };
        let agreement = async {
            while self.clients.iter().any(|client| serving(client) < self.clients.len()) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        Ok(timeout(Duration::from_secs(60), agreement).await?)
    }

    async fn count_incomplete_carts(&self) -> anyhow::Result<usize> {
        let turns = Arc::new(Semaphore::new(CONCURRENT_USERS));
        let read = |number| {
            let (carts, turns) = (CartsClient::new(self.clients[0].clone()), Arc::clone(&turns));
            async move {
                let _turn = turns.acquire().await?;
                let items = carts
                    .items(User(format!("zoë-{number}")))
                    .await
                    .map_err(|error| anyhow::anyhow!("{error}"))?;
                anyhow::Ok(usize::from(items != ["tea", "milk"]))
            }
        };
        JoinSet::from_iter((0..USERS).map(read)).join_all().await.into_iter().sum()
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let Some(program) = arguments.next() else {
        print!("{}", Schema::of::<CartsClient>().to_json());
        return Ok(());
    };

    let mut workers = Workers::default();
    for _ in 0..3 {
        workers.add().await?;
    }
    ensure!(Command::new(program).args(arguments).args(&workers.urls).status().await?.success());

    let incomplete = workers.count_incomplete_carts().await?;
    workers.add().await?;
    let moved = workers.count_incomplete_carts().await?;
    println!("{incomplete} of {USERS} carts lack an item; a fourth worker has moved {moved}");

    // The ports are random. The margin is over five standard deviations.
    ensure!(incomplete == 0 && moved.abs_diff(USERS / 4) < USERS / 10);
    Ok(())
}
