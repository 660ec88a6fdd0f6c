//! The tiers of the chain web → checkout → shipping → currency. `tests/processes/operations/test_page.py` starts them too.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;

use crate::node::HOSTILE;

#[rpc_trait]
trait Web {
    async fn order(&self) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Checkout {
    async fn place(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Shipping {
    #[rpc(read)]
    async fn zones(&self) -> rpcnet::Result<()>;
    #[rpc(read)]
    async fn quote(&self) -> Result<(), String>;
}

#[rpc_trait]
trait Currency {
    #[rpc(read)]
    async fn convert(&self) -> rpcnet::Result<()>;
}

struct Tier {
    client: ResilientClient,
    fault: String,
}

impl Web for Tier {
    async fn order(&self) -> rpcnet::Result<()> {
        let (checkout, id) = (CheckoutClient::new(self.client.clone()), Uuid::new_v4());
        if self.fault.starts_with("repeated") {
            for _ in 0..4 {
                let _ = checkout.place(id).await;
            }
        }
        Ok(checkout.place(id).await?)
    }
}

impl Checkout for Tier {
    async fn place(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        let mut shipping = ShippingClient::new(self.client.clone());
        if self.fault == "timeouts" {
            shipping = shipping.with(CallOptions::new().timeout(Duration::from_millis(700)));
        }

        shipping.zones().await?;
        shipping.quote().await.map_err(AppError::msg)
    }
}

impl Shipping for Tier {
    async fn zones(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn quote(&self) -> Result<(), String> {
        CurrencyClient::new(self.client.clone()).convert().await.map_err(|error| error.to_string())
    }
}

impl Currency for Tier {
    async fn convert(&self) -> rpcnet::Result<()> {
        match &*self.fault {
            "errors" | "hidden errors" | "repeated errors" => {
                return Err(format!("connection refused{HOSTILE}").into());
            }
            "own errors" => drop(self.client.call("rpcnet.cluster", "").await?),
            "slots" => tokio::time::sleep(Duration::from_millis(65)).await,
            "slow" | "timeouts" | "repeated slow" => tokio::time::sleep(Duration::from_millis(1_200)).await,
            _ => {}
        }
        Ok(())
    }
}

/// Runs the tier in the label. The tier `web` also places orders.
pub(crate) async fn run(fault: &str, stop: impl Future<Output = ()>) {
    if fault == "hidden errors" {
        rpcnet::hide_error_texts();
    }

    let has_own_errors = fault == "own errors";
    let app = App::from_env()
        .unwrap()
        .with_server(move |server| {
            if has_own_errors {
                server.register("rpcnet.cluster", |_| async { Err("this node is leaving".into()) })
            } else {
                server
            }
        })
        .bind()
        .await
        .unwrap();
    let addresses = format!("{} {}", app.node().local_addr(), app.server().unwrap().local_addr());
    let (client, tier) = (app.client(), Tier { client: app.client(), fault: fault.to_owned() });
    println!("\npage http://{}/", app.http().local_addr());

    let options = CallOptions::new().timeout(Duration::from_secs(if fault == "slow" { 1 } else { 10 }));
    let mut app = match app.label().split('-').next().unwrap() {
        "web" => app.service(WebServer::new(tier)).task(order_forever(WebClient::new(client).with(options))),
        "checkout" => app.service(CheckoutServer::new(tier)),
        "shipping" => app.service(ShippingServer::new(tier)),
        _ if fault == "slots" => {
            app.service(CurrencyServer::new(tier)).slots("rates", 1, ["Currency/convert"])
        }
        _ => app.service(CurrencyServer::new(tier)),
    };
    if std::env::var_os("RPCNET_SECURITY").is_some() {
        app = app.allow("*", ["spiffe://prod/*"]);
    }
    if fault == "asks why" {
        let client = app.client();
        app = app.task(async move { println!("{}", client.why("Checkout").await) });
    }
    if fault == "private reports" {
        app = app.allow("rpcnet/*", ["spiffe://prod/operators/*"]);
    }

    app.task(async move { println!("listening {addresses}") }).run_until(stop).await.unwrap();
}

async fn order_forever(web: WebClient<ResilientClient>) {
    loop {
        let web = web.clone();
        tokio::spawn(async move { web.order().await });
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
