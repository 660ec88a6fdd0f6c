//! A generic service. Only the current code announces its type arguments.

use rpcnet::{Result, prelude::*};

#[rpc_trait]
pub(super) trait Catalog<T> {
    async fn put(&self, row: T) -> Result<T>;
    async fn delete(&self, request_id: Uuid, id: u64) -> Result<u64>;
}

impl<T: Send> Catalog<T> for () {
    async fn put(&self, row: T) -> Result<T> {
        Ok(row)
    }

    async fn delete(&self, _: Uuid, id: u64) -> Result<u64> {
        Ok(id)
    }
}
