//! A shop of seven processes. This one is the web tier: it places orders, breaks the deepest service, finds the cause, and repairs it.

mod services;
mod suggestions;

use std::{env, io, process::Stdio, time::Duration};

use rpcnet_app::prelude::*;
use tokio::{
    process::{Child, Command},
    sync::Mutex,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    services::{
        Cards, CheckoutClient, CheckoutServer, CurrencyClient, CurrencyServer, PaymentClient, PaymentServer,
        Rates, ShippingClient, ShippingServer, Till, Warehouse,
    },
    suggestions::{Cache, SuggestionsClient, SuggestionsServer},
};

const PRICE: u64 = 2_500;

/// The time in which all processes start, also on a busy machine.
const START_TIME: Duration = Duration::from_secs(10);

/// The time in which checkout finishes its open orders. It runs each of them at least once per minute.
const RECOVERY_TIME: Duration = Duration::from_secs(90);

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    rpcnet_examples::log_only_errors();
    if let Some(tier) = env::args().nth(1) {
        return serve(&tier).await;
    }

    let web = App::from_vars([("RPCNET_LABEL", "web")])?.join().await?;
    let workers =
        ["currency", "shipping", "payment", "checkout", "cache-1", "cache-2"].map(|tier| start(tier, &web));
    let workers = workers.into_iter().collect::<io::Result<Vec<_>>>()?;

    // A worker that joined later would take over some users, with an empty cache.
    timeout(START_TIME, wait_for_workers(&web, workers.len())).await?;
    show_suggestions(web.client()).await?;
    place_orders(web.client().ready_timeout(START_TIME)).await
}

async fn wait_for_workers(web: &App, count: usize) {
    while web.client().registry().workers().iter().filter(|worker| !worker.is_draining()).count() < count {
        sleep(Duration::from_millis(20)).await;
    }
}

// ANCHOR: suggestions
async fn show_suggestions(client: ResilientClient) -> rpcnet::Result<()> {
    let suggestions = SuggestionsClient::new(client);

    let mut hits = 0;
    for _ in 0..10 {
        let (_products, was_cached) = suggestions.products("ann".into()).await?;
        hits += u32::from(was_cached);
    }
    println!("ten reads of Ann's suggestions: {hits} from the cache");
    Ok(())
}
// ANCHOR_END: suggestions

async fn place_orders(client: ResilientClient) -> rpcnet::Result<()> {
    let checkout = CheckoutClient::new(client.clone());
    let shipping = ShippingClient::new(client.clone());
    let currency = CurrencyClient::new(client.clone());

    for cents in [PRICE, 900_000] {
        let result = checkout.place(Uuid::new_v4(), cents).await;
        println!("an order of {cents} cents: {}", result.unwrap_or_else(|error| error.to_string()));
    }

    println!("\ncurrency breaks, and 40 orders arrive");
    currency.set_broken(true).await?;
    let orders = Vec::from_iter((0..40).map(|_| Uuid::new_v4()));

    let mut calls = JoinSet::new();
    for (number, &id) in (0..).zip(&orders) {
        let checkout = checkout.clone();
        calls.spawn(async move {
            sleep(number * Duration::from_millis(50)).await;
            checkout.place(id, PRICE).await
        });
    }
    let (results, diagnosis) = tokio::join!(calls.join_all(), client.why("Checkout"));

    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    println!("{} fail: {}", errors.len(), errors.first().ok_or("no order has failed")?);
    println!("\n$ rpcnet why Checkout\n{}", diagnosis.trim_end());

    println!("\ncurrency is repaired, and checkout finishes the orders without their callers");
    currency.set_broken(false).await?;
    let paid = 1 + orders.len();
    timeout(RECOVERY_TIME, wait_for_parcels(&shipping, paid)).await?;

    // A customer who returns gets the recorded result.
    for &id in &orders {
        checkout.place(id, PRICE).await?;
    }

    let charges = PaymentClient::new(client).count().await?;
    let parcels = shipping.count().await?;
    println!("{paid} orders, {charges} charges, {parcels} parcels");
    Ok(())
}

async fn wait_for_parcels(shipping: &ShippingClient<ResilientClient>, count: usize) {
    while !shipping.count().await.is_ok_and(|parcels| parcels >= count) {
        sleep(Duration::from_millis(100)).await;
    }
}

fn start(tier: &str, web: &App) -> io::Result<Child> {
    let mut command = Command::new(env::current_exe()?);
    command.arg(tier).env("RPCNET_LABEL", tier).env("RPCNET_SEEDS", web.node().local_addr().to_string());
    command.stdin(Stdio::piped()).kill_on_drop(true).spawn()
}

async fn serve(tier: &str) -> rpcnet::Result<()> {
    // The standard input ends with the web tier, even if that is killed.
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(0);
    });

    // ANCHOR: allow
    let callers = ["spiffe://prod/workers/checkout"];
    let app = App::from_env()?.with_server(move |server| server.allow_steps(callers)).bind().await?;
    // ANCHOR_END: allow

    let client = app.client().ready_timeout(START_TIME);
    let app = match tier {
        "checkout" => app.service(CheckoutServer::new(Till {
            payment: PaymentClient::new(client.clone()),
            shipping: ShippingClient::new(client),
        })),
        "cache-1" | "cache-2" => app.service(SuggestionsServer::new(Cache::default())),
        "payment" => app.service(PaymentServer::new(Cards::default())),
        "shipping" => app.service(ShippingServer::new(Warehouse {
            currency: CurrencyClient::new(client),
            parcels: Mutex::default(),
        })),
        "currency" => app.service(CurrencyServer::new(Rates::default())),
        _ => return Err("start the shop without an argument".into()),
    };
    app.run().await?;
    Ok(())
}
