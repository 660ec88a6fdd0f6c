//! Sends a call through three services, and exports its trace to an OpenTelemetry collector.
//!
//! The services run in one process to keep the example short. They call each other over TCP.

mod telemetry;

use std::error::Error;

use rpcnet::{Address, CallInvoker, Service, layer::TraceLayer, prelude::*};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tracing::{Instrument, info_span};

#[rpc_trait]
trait Orders {
    async fn place(&self, cents: u64) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Payments {
    async fn charge(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Fraud {
    #[rpc(read, blocking)]
    fn check(&self, cents: u64) -> rpcnet::Result<()>;
}

struct OrderService {
    payments: PaymentsClient<ResilientClient>,
}

impl Orders for OrderService {
    async fn place(&self, cents: u64) -> rpcnet::Result<()> {
        Ok(self.payments.charge(Uuid::new_v4(), cents).await?)
    }
}

struct PaymentService<C> {
    fraud: FraudClient<C>,
}

impl<C: CallInvoker> Payments for PaymentService<C> {
    async fn charge(&self, _request_id: Uuid, cents: u64) -> rpcnet::Result<()> {
        self.fraud.check(cents).await?;
        tracing::info!(cents, "card charged");
        Ok(())
    }
}

struct FraudService;

impl Fraud for FraudService {
    fn check(&self, cents: u64) -> rpcnet::Result<()> {
        tracing::info!(cents, "amount checked");
        if cents <= 100_000 { Ok(()) } else { Err(AppError::msg("the amount is too high")) }
    }
}

async fn serve(service: impl Service) -> Result<Address, Box<dyn Error>> {
    // ANCHOR: server
    let server = Server::builder().service(service).layer(TraceLayer::new()).bind("127.0.0.1:0").await?;
    // ANCHOR_END: server
    let address = server.local_addr();
    tokio::spawn(server.serve());
    Ok(address)
}

async fn run() -> Result<(), Box<dyn Error>> {
    let address = serve(FraudServer::new(FraudService)).await?;
    let fraud = FraudClient::new(Channel::connect(address).await?.layer(TraceLayer::new()));

    let address = serve(PaymentsServer::new(PaymentService { fraud })).await?;
    let workers = WorkerRegistry::static_list([address.to_string()]).build();
    let payments = PaymentsClient::new(ResilientClient::new(workers));

    let address = serve(OrdersServer::new(OrderService { payments })).await?;
    // ANCHOR: client
    let orders = OrdersClient::new(Channel::connect(address).await?.layer(TraceLayer::new()));
    orders.place(1999).instrument(info_span!("checkout")).await?;
    // ANCHOR_END: client
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    // ANCHOR: main
    let provider = telemetry::init("shop")?;
    let result = run().await;
    provider.shutdown()?; // exports the remaining spans
    // ANCHOR_END: main
    result
}
