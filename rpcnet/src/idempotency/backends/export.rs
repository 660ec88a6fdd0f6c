//! Reads all data of a store in Redis or redb, for the import of `rpcnet-postgres`.

use super::{
    exported::{ExportError, ExportedFacts, ExportedRecord, ExportedState},
    redb::RedbExport,
    redis::RedisExport,
};
use crate::{
    base::text::unquote,
    idempotency::values::{HashSecret, StoreError, StoredResponse},
};

/// Reads a store whose workers have stopped. It changes no record.
pub struct StoreExport {
    source: Source,
    /// The fingerprint of the records that a server writes for itself.
    empty_fingerprint: u128,
    /// Whether a record so far has had a form that only releases after 0.1 write. It is `None` before the first record.
    has_later_form: Option<bool>,
}

enum Source {
    Redb(RedbExport),
    Redis(Box<RedisExport>),
}

impl StoreExport {
    /// Opens the store at a URL in the form of `RPCNET_STORE`. Blocks the thread while it reads a file.
    ///
    /// # Errors
    ///
    /// Returns an error if the store does not exist, cannot be read, or is in use.
    pub async fn open(url: &str) -> Result<(Self, ExportedFacts), ExportError> {
        let url = unquote(url);

        let (source, facts) = if let Some(path) = url.strip_prefix("redb:") {
            let (export, facts) = RedbExport::open(path.strip_prefix("//").unwrap_or(path))?;
            (Source::Redb(export), facts)
        } else if url.starts_with("redis") || url.starts_with("valkey") {
            let (export, facts) = RedisExport::open(url).await?;
            (Source::Redis(Box::new(export)), facts)
        } else {
            return Err(ExportError::Url("write `redis://HOST` or `redb:PATH?window=1h`".to_owned()));
        };

        let empty_fingerprint = HashSecret::from_store(facts.secret).fingerprint(&[]).to_bits();
        Ok((Self { source, empty_fingerprint, has_later_form: None }, facts))
    }

    /// Returns the next records, or `None` after the last ones. **The export is consistent only once it has returned `None`.**
    ///
    /// # Errors
    ///
    /// Returns an error if a record cannot be read, or if a worker has used the store since [`open`](Self::open).
    pub async fn next_batch(&mut self) -> Result<Option<Vec<ExportedRecord>>, ExportError> {
        let batch = match &mut self.source {
            Source::Redb(export) => export.next_batch()?,
            Source::Redis(export) => export.next_batch().await?,
        };

        for record in batch.iter().flatten() {
            self.has_later_form = self.has_later_form.max(Some(self.check_form(record)?));
        }

        // A record without a response looks the same in all releases.
        if batch.is_none() && self.has_later_form == Some(false) {
            return Err(ExportError::FormerRecords);
        }
        Ok(batch)
    }

    /// Returns whether the record shows that a release after 0.1 has written it, and an error if it shows the opposite.
    fn check_form(&self, record: &ExportedRecord) -> Result<bool, ExportError> {
        let bytes = match &record.state {
            ExportedState::Responded(bytes) => bytes,
            ExportedState::Unfinished(journal) => return Ok(!journal.entries.is_empty()),
            ExportedState::ResponseDiscarded => return Ok(false),
        };
        let response = StoredResponse::from_bytes(bytes).ok_or(StoreError::UnknownFormat)?;

        // Later releases store JSON, except in aliases and logs of steps. Those have no arguments, whereas each fingerprint of
        // release 0.1 covers the number of a codec.
        if !response.is_json() && record.fingerprint != self.empty_fingerprint {
            return Err(ExportError::FormerRecords);
        }
        Ok(true)
    }
}
