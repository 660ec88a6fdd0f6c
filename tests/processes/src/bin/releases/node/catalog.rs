//! A generic service. Its type has the name of the trait, for which only the last release announces and compares type arguments.

use rpcnet::{Result, prelude::*};

use super::shop::Order;

pub(super) trait CatalogName {
    const SERVICE: &'static str;
}

impl CatalogName for Order {
    const SERVICE: &'static str = "Catalog";
}

#[rpc_trait(name = T::SERVICE)]
pub(super) trait Catalog<T: CatalogName> {
    async fn put(&self, row: T) -> Result<T>;
    async fn delete(&self, request_id: Uuid, id: u64) -> Result<u64>;
}

impl<T: CatalogName + Send> Catalog<T> for () {
    async fn put(&self, row: T) -> Result<T> {
        Ok(row)
    }

    async fn delete(&self, _: Uuid, id: u64) -> Result<u64> {
        Ok(id)
    }
}
