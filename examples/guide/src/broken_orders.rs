//! The program of the chapter on broken workers, with a fault that a variable turns on.

#![expect(dead_code, reason = "it reads the environment, which a test cannot set")]

// ANCHOR: program
use std::time::Duration;

use rpcnet_app::prelude::*;

#[rpc_trait]
trait Orders {
    #[rpc(read)]
    async fn get(&self, id: u64) -> rpcnet::Result<String>;
}

struct OrdersService;

impl Orders for OrdersService {
    async fn get(&self, id: u64) -> rpcnet::Result<String> {
        match std::env::var_os("BROKEN") {
            Some(_) => Err(AppError::msg("no connection to the database")),
            None => Ok(format!("order {id}")),
        }
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    let orders = OrdersClient::new(app.channel());
    let traffic = async move {
        loop {
            let _ = orders.get(17).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };

    app.service(OrdersServer::new(OrdersService)).task(traffic).run().await?;
    Ok(())
}
// ANCHOR_END: program
