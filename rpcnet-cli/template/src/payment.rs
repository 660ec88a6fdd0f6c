//! The service `Payment`.

use api::{Payment, PaymentServer, Receipt};
use rpcnet_app::prelude::*;

use crate::{access::WORKERS, cards::CardProvider};

pub(crate) async fn wire(app: App, cards: CardProvider) -> rpcnet::Result<App> {
    let app = app.allow("Payment/*", [WORKERS]);
    Ok(app.service(PaymentServer::new(PaymentService { cards })))
}

struct PaymentService {
    cards: CardProvider,
}

impl Payment for PaymentService {
    async fn charge(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<Option<Receipt>> {
        // A crash can cause a second call to the provider, but with the same key. An `Err` is not
        // recorded, so that a retry can succeed. A final result, such as a decline, is an `Ok`.
        self.cards.charge(request_id, cents).await
    }

    async fn refund(&self, request_id: Uuid, charge: Uuid) -> rpcnet::Result<()> {
        self.cards.refund(request_id, charge).await
    }
}
