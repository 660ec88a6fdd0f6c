//! An `App` of the shop: `releases --app FOLDER VERSION`. Its label starts with its tier.
//!
//! This module is also compiled with the last release. It can use only the API of both versions, and not `rpcnet_tests`.

pub(crate) mod ledger;
mod services;
mod steps;
mod web;

use std::{io::Write, time::Duration};

use rpcnet::Result;
use rpcnet_app::App;
use tokio::io;

use self::{
    ledger::Ledger,
    services::{
        CheckoutServer, CheckoutService, PaymentClient, PaymentServer, PaymentService, ShippingClient,
        ShippingServer, ShippingService,
    },
    steps::{durable, journal},
};

pub(crate) const APP_ARG: &str = "--app";

/// The start of each version of checkout or payment whose method is durable.
pub(crate) const DURABLE: &str = "durable";

/// The start of each version of checkout or payment that has steps without `durable`.
pub(crate) const JOURNAL: &str = "journal";

/// The time in which a client must find a new worker, also on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(2).collect();
    let [folder, version] = &args[..] else {
        return Err(format!("usage: {APP_ARG} FOLDER VERSION").into());
    };
    let ledger = Ledger { folder: folder.into() };

    match std::env::var("RPCNET_LABEL")?.split_once('-') {
        Some((tier, _)) => Box::pin(run_worker(tier, version.clone(), ledger)).await?,
        None => Box::pin(web::run(ledger)).await?,
    }
    respond("stopped")
}

async fn run_worker(tier: &str, version: String, ledger: Ledger) -> Result<()> {
    let app =
        App::from_env()?.with_server(|server| server.allow_steps(["spiffe://shop/worker"])).bind().await?;
    let client = app.client().ready_timeout(READY_TIMEOUT);

    let app = match tier {
        "checkout" => {
            let payment = PaymentClient::new(client.clone());
            let shipping = ShippingClient::new(client);
            let checkout = CheckoutService { payment, shipping, version, ledger };

            if checkout.version.starts_with(DURABLE) {
                app.service(durable::CheckoutServer::new(checkout))
            } else if checkout.version.starts_with(JOURNAL) {
                app.service(journal::CheckoutServer::new(checkout))
            } else {
                app.service(CheckoutServer::new(checkout))
            }
        }
        "payment" if version.starts_with(DURABLE) => {
            app.service(durable::PaymentServer::new(PaymentService(ledger)))
        }
        "payment" if version.starts_with(JOURNAL) => {
            app.service(journal::PaymentServer::new(PaymentService(ledger)))
        }
        "payment" => app.service(PaymentServer::new(PaymentService(ledger))),
        "shipping" => app.service(ShippingServer::new(ShippingService(ledger))),
        _ => return Err(format!("unknown tier {tier:?}").into()),
    };
    respond(app.node().local_addr())?;

    app.run_until(async { _ = io::copy(&mut io::stdin(), &mut io::sink()).await }).await?;
    Ok(())
}

fn respond(line: impl std::fmt::Display) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{line}")?)
}
