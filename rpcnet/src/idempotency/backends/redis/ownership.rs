//! The owner of a prefix: the field `owner` of its hash `meta`.

use redis::Value;

use super::{reply::reply_text, script::RecordScript};
use crate::idempotency::{
    interface::{Ownership, StoreFuture},
    values::StoreError,
};

impl Ownership for RecordScript {
    fn stated_owner(&self) -> Option<&str> {
        self.settings.owner.as_deref()
    }

    fn owner(&self) -> StoreFuture<'_, Option<String>> {
        Box::pin(async { parse_owner(&self.invoke("read_owner", None, &[]).await?) })
    }

    fn last_cluster(&self) -> StoreFuture<'_, Option<String>> {
        Box::pin(async { parse_owner(&self.invoke("read_cluster", None, &[]).await?) })
    }

    fn claim_owner<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, String> {
        Box::pin(async move {
            let is_stated: &[u8] = if self.stated_owner() == Some(cluster) { b"1" } else { b"0" };
            let reply = self.invoke("claim_owner", None, &[cluster.as_bytes(), is_stated]).await?;

            let owner = parse_owner(&reply)?.ok_or(StoreError::UnknownFormat)?;
            if owner == cluster {
                self.claimed_owner.lock().clone_from(&owner);
            }
            Ok(owner)
        })
    }
}

fn parse_owner(reply: &[Value]) -> Result<Option<String>, StoreError> {
    match reply_text(reply, 0) {
        Some("owner") => Ok(reply_text(reply, 1).map(str::to_owned)),
        _ => Err(StoreError::UnknownFormat),
    }
}
