//! The faults of the shop, and the handlers that cause them.

use std::sync::OnceLock;

use rpcnet::prelude::*;
use tokio::time::sleep;

use super::{
    SECOND, Shop,
    services::{Cards, Currency, Payment, Rates, Shipping, ShopError, Warehouse},
    suggestions::{Cache, Suggestions},
};

static PLANTED: OnceLock<Fault> = OnceLock::new();

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    NewError,
    Panic,
    HangingDependency,
    KilledWorker,
    StoreOutage,
    Overload,
    OtherVersion,
    Surge,
    SlowHandler,
    StuckRequest,
    StuckStream,
}

impl Fault {
    /// Each fault, with the parts of a line that shows it.
    pub(super) const LINES: [(Self, &[&str]); 11] = [
        (Self::NewError, &["Payment/charge", "the merchant key has expired"]),
        (Self::Panic, &["handler panicked", "Suggestions/products"]),
        (Self::HangingDependency, &["a call timed out", "method=\"Currency/convert\""]),
        (Self::KilledWorker, &["node failed", "cache-2"]),
        (Self::StoreOutage, &["the request store is unhealthy"]),
        (Self::Overload, &["Suggestions/products", "RESOURCE_EXHAUSTED"]),
        (Self::OtherVersion, &["Currency/convert", "incompatible method"]),
        (Self::Surge, &["method=\"Payment/charge\"", "the card was declined", "surge=", "much more often"]),
        (Self::SlowHandler, &["used most of its timeout", "Suggestions/products"]),
        (Self::StuckRequest, &["a durable request has failed", "step=\"ship\""]),
        (Self::StuckStream, &["has reached its deadline", "Tracking/labels"]),
    ];

    pub(super) fn named(name: &str) -> Self {
        Self::LINES.into_iter().map(|(fault, _)| fault).find(|fault| format!("{fault:?}") == name).unwrap()
    }

    pub(super) async fn plant(self, shop: &Shop) {
        PLANTED.set(self).unwrap();
        match self {
            Self::KilledWorker => shop.kill("cache-2"),
            Self::StoreOutage => shop.stop_store(),
            Self::OtherVersion => shop.deploy("currency").await,
            _ => {}
        }
    }

    pub(super) fn is_planted(self) -> bool {
        PLANTED.get() == Some(&self)
    }
}

/// A service of the example, which behaves as it does there until a fault is planted.
pub(super) struct Faulty<S>(pub(super) S);

impl Payment for Faulty<Cards> {
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<usize, ShopError> {
        if Fault::NewError.is_planted() && cents.is_multiple_of(7) {
            return Err(ShopError::Unavailable("the merchant key has expired".into()));
        }
        if Fault::Surge.is_planted() {
            return Err(ShopError::Declined);
        }
        self.0.charge(request_id, cents).await
    }

    async fn count(&self) -> rpcnet::Result<usize> {
        self.0.count().await
    }
}

impl Shipping for Faulty<Warehouse> {
    async fn ship(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        static STUCK: OnceLock<Uuid> = OnceLock::new();

        if Fault::StuckRequest.is_planted() && *STUCK.get_or_init(|| request_id) == request_id {
            return Err(ctx.not_executed(ShopError::Unavailable("no carrier serves the postcode".into())));
        }
        self.0.ship(ctx, request_id, cents).await
    }

    async fn count(&self) -> rpcnet::Result<usize> {
        self.0.count().await
    }
}

impl Currency for Faulty<Rates> {
    async fn convert(&self, ctx: Context, cents: u64) -> Result<u64, ShopError> {
        if Fault::HangingDependency.is_planted() {
            std::future::pending::<()>().await;
        }
        self.0.convert(ctx, cents).await
    }

    async fn set_broken(&self, is_broken: bool) -> rpcnet::Result<()> {
        self.0.set_broken(is_broken).await
    }
}

impl Suggestions for Faulty<Cache> {
    async fn products(&self, user: String) -> rpcnet::Result<(Vec<u64>, bool)> {
        if Fault::SlowHandler.is_planted() {
            sleep(6 * SECOND).await;
        }

        let is_affected = Fault::Panic.is_planted() && user.ends_with('3');
        let (products, was_cached) = self.0.products(user).await?;
        Ok((if is_affected { vec![products[2]] } else { products }, was_cached))
    }
}

/// A release of `Currency` with a further argument.
pub(super) mod next {
    use super::{Faulty, Rates, ShopError, rpc_trait};

    #[rpc_trait]
    pub(crate) trait Currency {
        #[rpc(read)]
        async fn convert(&self, cents: u64, _country: String) -> Result<u64, ShopError> {
            Ok(cents)
        }
    }

    impl Currency for Faulty<Rates> {}
}
