//! Workers and gateways whose payments go to one ledger.

use std::{fmt::Display, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Address, ServerBuilder, ServerHandle, prelude::*, schema::Schema, transport::tls::Tls};
use rpcnet_cluster::{
    ClusterMembership, ClusterMembershipBuilder, LoadBalancing, ResilientClient, WorkerRegistry,
};
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};

use crate::test_server::{ANY_PORT, HttpResponse, request, with_records};

pub(super) const KEY: &str = "Idempotency-Key: order-7";
pub(super) const ANN: &str = "Authorization: Bearer a";
/// With this many keys, each of two workers gets some.
pub(super) const KEY_COUNT: usize = 24;

#[rpc_trait]
pub(super) trait Bank {
    /// Returns the number of the receipt, the identity of the caller, and the names of the metadata.
    async fn pay(
        &self,
        ctx: Context,
        request_id: Uuid,
        cents: u64,
    ) -> rpcnet::Result<(usize, Option<String>, String)>;
    /// Pays, and never returns.
    async fn pay_slowly(&self, request_id: Uuid) -> rpcnet::Result<()>;
    async fn tip(&self) -> rpcnet::Result<usize>;
    /// Pays, and never returns.
    async fn tip_slowly(&self) -> rpcnet::Result<()>;
    #[rpc(read)]
    async fn balance(&self) -> rpcnet::Result<usize>;
    /// Makes the first payment and never returns. After that, fails as not executed.
    #[rpc(idempotent)]
    async fn open_account(&self, ctx: Context) -> rpcnet::Result<()>;
}

struct BankService {
    worker: usize,
    /// The worker of each payment.
    ledger: Arc<Mutex<Vec<usize>>>,
}

impl Bank for BankService {
    async fn pay(&self, ctx: Context, _: Uuid, _: u64) -> rpcnet::Result<(usize, Option<String>, String)> {
        Ok((self.tip().await?, ctx.identity().map(ToString::to_string), ctx.metadata().to_string()))
    }

    async fn pay_slowly(&self, _: Uuid) -> rpcnet::Result<()> {
        self.tip_slowly().await
    }

    async fn tip(&self) -> rpcnet::Result<usize> {
        let mut ledger = self.ledger.lock();
        ledger.push(self.worker);
        Ok(ledger.len())
    }

    async fn tip_slowly(&self) -> rpcnet::Result<()> {
        self.tip().await?;
        std::future::pending().await
    }

    async fn balance(&self) -> rpcnet::Result<usize> {
        Ok(self.ledger.lock().len())
    }

    async fn open_account(&self, ctx: Context) -> rpcnet::Result<()> {
        if self.balance().await? > 0 {
            return Err(ctx.not_executed(rpcnet::AppError::msg("the bank is closed")));
        }
        self.tip_slowly().await
    }
}

#[derive(Default)]
pub(super) struct TestCluster {
    /// The transport with which the next nodes call workers.
    pub(super) tls: Option<Tls>,
    ledger: Arc<Mutex<Vec<usize>>>,
    worker_count: usize,
    nodes: Vec<(ClusterMembership, ResilientClient)>,
}

pub(super) struct TestWorker {
    pub(super) http: HttpServer,
    pub(super) rpc: Address,
    pub(super) handle: ServerHandle,
    pub(super) node: ClusterMembership,
    pub(super) client: ResilientClient,
}

impl TestCluster {
    pub(super) async fn worker(&mut self, http: HttpServerBuilder, server: ServerBuilder) -> TestWorker {
        let http = http.bind(ANY_PORT).await.unwrap();
        let (rpc, handle) = self.serve(&http, server).await;

        self.worker_count += 1;
        let (node, client) = self.join(&http, ClusterMembership::builder().advertise(rpc.clone())).await;
        TestWorker { http, rpc, handle, node, client }
    }

    pub(super) async fn gateway(&mut self, http: HttpServerBuilder) -> HttpServer {
        let http = http.forwarded_services(Schema::of::<BankClient>()).bind(ANY_PORT).await.unwrap();
        let _ = self.join(&http, ClusterMembership::builder()).await;
        http
    }

    pub(super) async fn single_server(&self) -> HttpServer {
        let http = HttpServer::bind(ANY_PORT).await.unwrap();
        self.serve(&http, Server::builder()).await;
        http
    }

    pub(super) fn payments(&self) -> usize {
        self.ledger.lock().len()
    }

    /// Returns the index of the worker that made the last payment.
    pub(super) fn last_worker(&self) -> usize {
        *self.ledger.lock().last().unwrap()
    }

    pub(super) async fn serve(&self, http: &HttpServer, server: ServerBuilder) -> (Address, ServerHandle) {
        let service = BankService { worker: self.worker_count, ledger: Arc::clone(&self.ledger) };
        let server =
            with_records(server).service(BankServer::new(service)).http(http).bind(ANY_PORT).await.unwrap();
        let (address, handle) = (server.local_addr(), server.handle());

        tokio::spawn(server.serve());
        wait_until(|| handle.is_serving()).await;
        (address, handle)
    }

    /// Adds a node, and waits until all nodes know all workers.
    async fn join(
        &mut self,
        http: &HttpServer,
        mut node: ClusterMembershipBuilder,
    ) -> (ClusterMembership, ResilientClient) {
        if let Some(tls) = &self.tls {
            node = node.transport(tls.clone());
        }
        let seeds = self.nodes.iter().map(|(node, _)| node.local_addr());
        let node = node.cluster_name("rpcnet").seeds(seeds).http(http).join().await.unwrap();

        let client = ResilientClient::new(WorkerRegistry::new(&node, LoadBalancing::default()));
        http.set_client(&client);
        self.nodes.push((node.clone(), client.clone()));

        wait_until(|| {
            self.nodes.iter().all(|(_, client)| client.registry().worker_count() == self.worker_count)
        })
        .await;
        (node, client)
    }
}

pub(super) fn with_ann() -> HttpServerBuilder {
    HttpServer::builder().bearer_tokens([("ann", "a")]).unwrap()
}

pub(super) async fn wait_until(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect("the condition becomes true");
}

pub(super) async fn post(port: &HttpServer, method: &str, headers: &[&str], body: &str) -> HttpResponse {
    let headers = [headers, &["Content-Type: application/json"]].concat();
    request(port, &format!("POST /api/Bank/{method}"), &headers, body.as_bytes()).await
}

pub(super) async fn pay(port: &HttpServer, key: impl Display, headers: &[&str]) -> HttpResponse {
    let key = format!("Idempotency-Key: {key}");
    post(port, "pay", &[headers, &[&key]].concat(), r#"{"cents":5}"#).await
}
