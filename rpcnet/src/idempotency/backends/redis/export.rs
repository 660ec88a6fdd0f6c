//! Reads all records of a prefix. `records.lua` describes the keys.

use std::{collections::BTreeMap, time::Duration};

use redis::{FromRedisValue, aio::MultiplexedConnection};

use super::{
    connection::RedisConnection,
    location::Location,
    reply::check_not_fenced,
    script::RecordScript,
    settings::{RedisSettings, WhenUnavailable},
};
use crate::idempotency::{
    backends::exported::{
        BATCH_RECORDS_MAX, ExportError, ExportedFacts, ExportedJournal, ExportedRecord, ExportedState,
    },
    values::{RecordId, StoreError},
};

/// Each worker writes `meta` once per second, also without calls. After this time without a write, they count as stopped.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// A batch of large responses takes longer than the operations for which the setting `timeout` is meant.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// The sorted sets that together list all records.
const LISTS: [&str; 2] = ["running", "ended"];

pub(crate) struct RedisExport {
    script: RecordScript,
    keys: Keys,
    /// The hash `meta` at the start. It changes with each operation of a worker.
    meta: Fields,
    /// The clock of the store at the start, in Unix milliseconds.
    now: u64,
    /// The lists that were not read to their end, and the position in the first one.
    lists: &'static [&'static str],
    position: usize,
}

impl RedisExport {
    pub(crate) async fn open(url: &str) -> Result<(Self, ExportedFacts), ExportError> {
        let mut settings = RedisSettings::default();
        let location = Location::parse_with_settings(url, &mut settings).map_err(ExportError::Url)?;
        settings.timeout = settings.timeout.max(TIMEOUT_MIN);

        let what = location.to_string();
        let connection = RedisConnection::new(location, &settings);
        let primary = connection.primary().await;
        let primary = primary.map_err(|error| StoreError::Open { what, cause: error.to_string() })?;
        let mut keys = Keys { connection: primary, prefix: settings.prefix.clone() };

        let secret = keys.wait_until_quiet().await?.bits("secret").ok_or(StoreError::UnknownFormat)?;
        let script = RecordScript::new(connection, &settings, secret);

        // Redis can have restarted since the last worker has looked.
        check_not_fenced(&script.invoke("note_loss", None, &[]).await?)?;
        let meta = keys.read_meta().await?;
        let now = meta.number("clock").ok_or(StoreError::UnknownFormat)?;

        let export = Self { script, keys, meta, now, lists: &LISTS, position: 0 };
        let forgotten = if export.runs_unrecorded() { None } else { export.meta.number("forgotten") };
        let facts = ExportedFacts {
            secret: secret.to_le_bytes(),
            complete_for: export.age(forgotten.unwrap_or(now)),
            loss_age: export.lost_at().map(|time| export.age(time)),
            owner: export.meta.text("owner").map(str::to_owned),
            last_cluster: export.meta.text("cluster").map(str::to_owned),
        };
        Ok((export, facts))
    }

    pub(crate) async fn next_batch(&mut self) -> Result<Option<Vec<ExportedRecord>>, ExportError> {
        while let [list, further_lists @ ..] = self.lists {
            let ids = self.keys.read_list(list, self.position).await?;
            if ids.is_empty() {
                (self.lists, self.position) = (further_lists, 0);
                continue;
            }
            self.position += ids.len();

            // A record without fields was evicted, which the store has noted as a loss.
            let rows = ids.iter().zip(self.keys.read_records(&ids).await?);
            let rows = rows.filter(|(_, fields)| fields.text("s").is_some());
            let records =
                rows.map(|(id, fields)| self.export_record(id, fields).ok_or(StoreError::UnknownFormat));
            return Ok(Some(records.collect::<Result<_, _>>()?));
        }

        self.check_unchanged().await?;
        Ok(None)
    }

    async fn check_unchanged(&mut self) -> Result<(), ExportError> {
        if self.keys.read_meta().await? != self.meta {
            return Err(ExportError::InUse);
        }

        check_not_fenced(&self.script.invoke("note_loss", None, &[]).await?)?;
        if self.keys.read_meta().await?.loss_mark() != self.meta.loss_mark() {
            let cause = std::io::Error::other("Redis may have lost keys during the import: repeat it");
            return Err(StoreError::unavailable(cause).into());
        }
        Ok(())
    }

    /// Returns `None` for an unknown format.
    fn export_record(&self, id: &str, mut fields: Fields) -> Option<ExportedRecord> {
        // A record that runs again still has the end time of its last run.
        let (state, ended_at) = match fields.text("s")? {
            "0" => (ExportedState::Unfinished(self.take_journal(&mut fields)), self.now),
            "1" => (ExportedState::Responded(fields.0.remove("a")?), fields.number("e")?),
            "2" => (ExportedState::ResponseDiscarded, fields.number("e")?),
            "3" => (ExportedState::Unfinished(self.take_journal(&mut fields)), fields.number("e")?),
            _ => return None,
        };

        let fingerprint = fields.bits("f")?;
        let window = fields.number("w").or(self.meta.number("window")).map(Duration::from_millis);
        Some(ExportedRecord {
            id: RecordId::from_bits(u128::from_str_radix(id, 16).ok()?),
            fingerprint,
            value_fingerprint: fields.bits("v").unwrap_or(fingerprint),
            age: self.age(ended_at),
            window: window.unwrap_or(self.script.settings.limits.window),
            is_rerun: fields.text("g") == Some("1"),
            state,
        })
    }

    fn take_journal(&self, fields: &mut Fields) -> ExportedJournal {
        let index_of = |name: &str| name.strip_prefix('j')?.parse().ok();
        let entries = fields.0.extract_if(.., |name, _| index_of(name).is_some());
        let entries = entries.filter_map(|(name, entry)| Some((index_of(&name)?, entry))).collect();
        let mut journal = ExportedJournal::new(entries, self.lost_at());

        // Release 0.2.5 has noted the losses with each write, which needs no comparison of two clocks.
        if let Some(mark) = fields.text("l") {
            journal.has_gap = mark != self.meta.loss_mark();
        } else if let ([], Some(fence), Some(lost_at)) =
            (&*journal.entries, fields.number("n"), self.lost_at())
        {
            // After a loss, the fences continue at its time in microseconds.
            journal.has_gap = fence / 1_000 < lost_at;
        }
        journal.has_gap |= self.runs_unrecorded();
        journal
    }

    /// Returns the time of the last loss. It is in the future while a former primary can still accept writes.
    fn lost_at(&self) -> Option<u64> {
        if self.runs_unrecorded() {
            return Some(self.now);
        }
        Fields::LOSS_TIMES.into_iter().filter_map(|name| self.meta.number(name)).max()
    }

    /// With this setting, any worker can have run a request or a step without a write.
    fn runs_unrecorded(&self) -> bool {
        self.script.settings.when_unavailable == WhenUnavailable::RunUnrecorded
    }

    fn age(&self, time: u64) -> Duration {
        Duration::from_millis(self.now.saturating_sub(time))
    }
}

/// Reads the keys over one connection, so that a restart of Redis fails the export.
struct Keys {
    connection: MultiplexedConnection,
    prefix: String,
}

impl Keys {
    /// Returns `meta` once no worker has written it for [`QUIET_TIME`].
    async fn wait_until_quiet(&mut self) -> Result<Fields, ExportError> {
        let meta = self.read_meta().await?;
        if meta.text("secret").is_none() {
            return Err(ExportError::Missing(
                "Redis has no keys with this prefix; check the database, `namespace` and `key_prefix` in the URL",
            ));
        }

        let (seconds, _): (u64, u64) = self.query(&redis::cmd("TIME")).await?;
        let written_at = Duration::from_millis(meta.number("clock").unwrap_or(0));
        let quiet_for = Duration::from_secs(seconds).saturating_sub(written_at);
        tokio::time::sleep(QUIET_TIME.saturating_sub(quiet_for)).await;

        if self.read_meta().await? == meta { Ok(meta) } else { Err(ExportError::InUse) }
    }

    async fn read_meta(&mut self) -> Result<Fields, StoreError> {
        let key = format!("{}:meta", self.prefix);
        self.query(redis::cmd("HGETALL").arg(key)).await.map(Fields)
    }

    /// Returns the ids of one batch.
    async fn read_list(&mut self, list: &str, position: usize) -> Result<Vec<String>, StoreError> {
        let key = format!("{}:{list}", self.prefix);
        self.query(redis::cmd("ZRANGE").arg(key).arg(position).arg(position + BATCH_RECORDS_MAX - 1)).await
    }

    async fn read_records(&mut self, ids: &[String]) -> Result<Vec<Fields>, StoreError> {
        let mut commands = redis::pipe();
        for id in ids {
            commands.cmd("HGETALL").arg(format!("{}:r:{id}", self.prefix));
        }

        let hashes: Vec<_> =
            commands.query_async(&mut self.connection).await.map_err(StoreError::unavailable)?;
        Ok(hashes.into_iter().map(Fields).collect())
    }

    async fn query<T: FromRedisValue>(&mut self, command: &redis::Cmd) -> Result<T, StoreError> {
        command.query_async(&mut self.connection).await.map_err(StoreError::unavailable)
    }
}

/// The content of a hash.
#[derive(PartialEq)]
struct Fields(BTreeMap<String, Vec<u8>>);

impl Fields {
    /// The fields of `meta` with the times of losses.
    const LOSS_TIMES: [&str; 3] = ["lost_at", "doubt_until", "stat_restored"];

    fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.0.get(name)?).ok()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    fn bits(&self, name: &str) -> Option<u128> {
        u128::from_str_radix(self.text(name)?, 16).ok()
    }

    /// Returns the text that release 0.2.5 stores with each write to a journal. It changes with each loss.
    fn loss_mark(&self) -> String {
        Self::LOSS_TIMES.map(|name| self.text(name).unwrap_or_default()).join(":")
    }
}
