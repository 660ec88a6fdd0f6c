//! The service `Orders`.

use api::{Order, Orders, OrdersServer, PaymentClient};
use rpcnet_app::prelude::*;

use crate::{CLIENTS, WORKERS};

pub(crate) async fn wire(app: App) -> rpcnet::Result<App> {
    let payment = PaymentClient::new(app.channel());
    let app = app.allow("Orders/*", [CLIENTS, WORKERS]);
    Ok(app.service(OrdersServer::new(OrdersService { payment })))
}

struct OrdersService {
    payment: PaymentClient<AnyChannel>,
}

impl Orders for OrdersService {
    // After a crash, this runs again on another worker, and each finished step returns its recorded
    // result. So put each effect, and each value that can change, into a step, and keep its name.
    async fn place(&self, ctx: Context, _request_id: Uuid, item: String) -> rpcnet::Result<Order> {
        let Some(cents) = ctx.run_step("price", |_| price_of(&item)).await? else {
            return Ok(Order::UnknownItem);
        };

        let charge = ctx.run_step("charge", |id| self.payment.charge(id, cents)).await?;
        let Some(receipt) = charge else {
            return Ok(Order::Declined);
        };
        Ok(Order::Paid(receipt))
    }
}

async fn price_of(item: &str) -> rpcnet::Result<Option<u64>> {
    Ok(match item {
        "lamp" => Some(4_900),
        "piano" => Some(900_000),
        _ => None,
    })
}
