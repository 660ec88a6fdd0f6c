//! The journals of steps. They are fields in the hashes of their records.

use std::time::Duration;

use super::{
    reply::{check_not_fenced, parse_journal, reply_number, reply_text},
    script::{RecordScript, caller_argument, hex},
    settings::WhenUnavailable,
};
use crate::idempotency::{
    interface::{JournalEntry, JournalStore, StoreFuture},
    values::{RecordId, StoreError},
};

impl JournalStore for RecordScript {
    fn write_journal<'a>(&'a self, entry: &'a JournalEntry) -> StoreFuture<'a, ()> {
        Box::pin(async {
            if entry.fence == WhenUnavailable::UNRECORDED_FENCE {
                return Ok(());
            }

            let (fence, index) = (entry.fence.to_string(), entry.index.to_string());
            let rollback_record = entry.rollback_record.as_ref().map(|(claim, response)| {
                let [record, fingerprint] = [claim.record.to_bits(), claim.fingerprint.to_bits()].map(hex);
                [record.into(), fingerprint.into(), caller_argument(claim.caller).into(), response.to_bytes()]
            });
            let rollback_record = rollback_record.unwrap_or_default();

            let mut arguments = vec![fence.as_bytes(), index.as_bytes(), &entry.bytes];
            arguments.extend(rollback_record.iter().map(Vec::as_slice));
            match self.invoke("write_journal", Some(entry.record), &arguments).await {
                Err(_) if runs_unrecorded(self) => Ok(()),
                reply => check_not_fenced(&reply?),
            }
        })
    }

    fn read_journal(&self, record: RecordId) -> StoreFuture<'_, Vec<Vec<u8>>> {
        Box::pin(async move {
            match self.invoke("read_journal", Some(record), &[]).await {
                Err(_) if runs_unrecorded(self) => Ok(Vec::new()),
                reply => parse_journal(reply?),
            }
        })
    }

    fn time_since_loss(&self) -> StoreFuture<'_, Option<Duration>> {
        Box::pin(async {
            if runs_unrecorded(self) {
                return Ok(Some(Duration::ZERO));
            }

            let reply = self.invoke("time_since_loss", None, &[]).await?;
            match reply_text(&reply, 0) {
                Some("lost") => Ok(Some(Duration::from_millis(reply_number(&reply, 1)?))),
                Some("complete") => Ok(None),
                _ => Err(StoreError::UnknownFormat),
            }
        })
    }

    fn has_loss_since_write(&self, record: RecordId) -> StoreFuture<'_, Option<bool>> {
        Box::pin(async move {
            if runs_unrecorded(self) {
                return Ok(Some(true));
            }

            let reply = self.invoke("has_loss_since_write", Some(record), &[]).await?;
            match reply_text(&reply, 0) {
                Some("lost") => Ok(Some(true)),
                Some("complete") => Ok(Some(false)),
                Some("unmarked") => Ok(None),
                _ => Err(StoreError::UnknownFormat),
            }
        })
    }
}

/// With this setting, any server can have run a step without writing to its journal.
fn runs_unrecorded(script: &RecordScript) -> bool {
    script.settings.when_unavailable == WhenUnavailable::RunUnrecorded
}
