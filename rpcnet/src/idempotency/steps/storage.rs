//! Reads and writes the journal of one request: in its store, or else in memory, beside a log in the store.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    clock::UnixTime,
    durable_run::DurableRun,
    journal::{Entry, Journal},
    local::{self, LocalJournals},
    log::{LoggedSteps, StepLog},
    run::Run,
    statuses,
};
use crate::{
    base::{Executed, Reason, Status},
    call::Context,
    idempotency::{
        interface::{JournalEntry, JournalStore},
        request::{Records, RunningRequest, now, repeat_while_unavailable},
        values::{RequestKey, StoreError},
    },
};

/// The time by which a store can find a loss later than the store of a step's service in the same database: two health checks.
const LOSS_DETECTION_DELAY: Duration = Duration::from_secs(2);

/// The places of a request's journal.
pub(super) struct Storage<'a> {
    pub(super) records: Arc<Records>,
    pub(super) local: &'a LocalJournals,
    pub(super) key: RequestKey<'a>,
    pub(super) request: &'a RunningRequest,
    pub(super) run: &'a Mutex<Run>,
    pub(super) durable: Option<&'a DurableRun>,
}

/// The writes of one run. Its lock orders them, and lets parallel steps share one.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// Whether the request has a journal or a log.
    pub(super) has_begun: bool,
    /// The steps in the log of a store without journals. `None` if there is no log.
    logged: Option<BTreeSet<Uuid>>,
    /// The last entry, if its write has failed. It can still arrive, so no further effect may start.
    unconfirmed: Option<Entry>,
    pub(super) has_ended: bool,
    /// Whether the store is known to have the durable request as open.
    pub(super) is_open: bool,
    /// Whether a write has shown that the open request was cancelled or taken over.
    pub(super) has_lost_claim: bool,
}

impl Writes {
    pub(super) fn new(is_open: bool) -> Self {
        Self { is_open, ..Self::default() }
    }
}

impl Storage<'_> {
    /// Reads the journal of a rerun.
    pub(super) async fn load(&self, context: &Context, writes: &mut Writes) -> Result<(), Status> {
        let log = self.log().load().await?;
        if log.is_some() && self.journals().is_none() {
            self.log().renew_mark().await?;
        }

        let mut journal = self.read_journal().await?;
        let gap_since = if journal.exists() {
            // A durable method trusts its database. With a doubt after each failover, all open requests would need an operator.
            if self.durable.is_none()
                && let Some(store) = self.journals()
            {
                let checked = self.add_loss(store, &mut journal).await;
                checked.map_err(|error| self.records.handle_side_error(&error))?;
            }
            self.has_missed_runs(context).await?.then_some(journal.header.written_at)
        } else {
            self.start_of_unknown_runs(context, log.as_ref()).await?
        };
        gap_since.into_iter().for_each(|time| journal.add_gap(time));

        writes.has_begun = journal.exists() || log.is_some();
        writes.logged = log.map(|log| log.ids);
        let logged_only = match (&writes.logged, journal.header.gap_since) {
            (Some(logged), Some(_)) => logged - &self.keyed_effects(&journal),
            _ => BTreeSet::new(),
        };
        *self.run.lock() = Run::new(journal, logged_only, writes.has_begun);

        // The claim has extended the life of the request, and its rollback record must last as long.
        match self.journals().filter(|_| writes.has_begun) {
            Some(store) => self.write_entry(store, writes, true, Duration::ZERO).await,
            None => Ok(()),
        }
    }

    async fn read_journal(&self) -> Result<Journal, Status> {
        let journal = match self.journals() {
            Some(store) => {
                let entries = store.read_journal(self.request.record).await;
                Journal::decode(&entries.map_err(|error| self.records.handle_side_error(&error))?)
            }
            None => Journal::decode(self.local.take(self.request.record).as_slice()),
        };
        journal.map_err(|_| statuses::unreadable_journal())
    }

    /// Gives the journal a gap if its store may have lost entries.
    async fn add_loss(&self, store: &dyn JournalStore, journal: &mut Journal) -> Result<(), StoreError> {
        let has_new_loss = store.has_loss_since_write(self.request.record).await?;
        if has_new_loss == Some(false) && !journal.header.has_loss {
            return Ok(());
        }

        let (loss_age, written_at) = (store.time_since_loss().await?, journal.header.written_at);
        let has_new_loss = has_new_loss.unwrap_or(loss_age.is_some_and(|age| age <= written_at.elapsed()));
        if has_new_loss {
            journal.add_loss(written_at);
        }

        // If this clock is behind that of an earlier worker, a lost call seems to follow the loss, and its server runs it again.
        let Some(loss_age) = loss_age else { return Ok(()) };
        let before_loss = UnixTime::ago(loss_age.saturating_add(LOSS_DETECTION_DELAY));
        if has_new_loss {
            journal.limit_rejections(before_loss);
        }
        if journal.header.has_loss {
            journal.add_gap(before_loss);
        }
        Ok(())
    }

    /// Returns whether a server that does not write this journal may have run steps since its last entry.
    async fn has_missed_runs(&self, context: &Context) -> Result<bool, Status> {
        if self.may_have_run_at_other_store(context) {
            return Ok(true);
        }
        match self.journals() {
            Some(_) => self.log().has_mark().await,
            None => Ok(self.records.is_shared()),
        }
    }

    fn may_have_run_at_other_store(&self, context: &Context) -> bool {
        // The retry of a step cannot have run at a server without its record.
        let may_have_moved =
            context.retry().is_some_and(|retry| retry.may_have_run_elsewhere) && !self.key.is_step();
        may_have_moved && !self.records.is_shared()
    }

    /// Returns the earliest time at which a request without a journal may have run a step, or `None` if it has run none.
    async fn start_of_unknown_runs(
        &self,
        context: &Context,
        log: Option<&LoggedSteps>,
    ) -> Result<Option<UnixTime>, Status> {
        let first_sent_at = context.retry().map(|retry| match retry.is_older_than_clock {
            true => UnixTime::BEFORE_ALL_RECORDS,
            false => UnixTime::of(retry.first_attempt_at),
        });

        let known_since = match log {
            Some(log) => log.first_run_at,
            None if self.journals().is_some() && self.records.is_shared() => {
                let Some(time) = first_sent_at else { return Ok(None) };
                return Ok((!self.log().has_records_since(time).await?).then_some(time));
            }
            None if self.records.has_store() || self.may_have_run_at_other_store(context) => UnixTime::now(),
            // An aborted run loses its journal in memory.
            None => UnixTime::of(self.records.started_at),
        };
        Ok(first_sent_at.into_iter().chain([known_since]).min())
    }

    /// Stores the changes of the journal, so that a call with an effect can start.
    pub(super) async fn save(&self, writes: &mut Writes) -> Result<(), Status> {
        if writes.has_ended {
            return Err(statuses::request_incomplete("the run has ended"));
        }
        if writes.unconfirmed.is_some() {
            return Err(Status::new(
                Reason::StoreUnavailable,
                Executed::No,
                "this run can no longer write to its journal",
            ));
        }

        let is_first = !writes.has_begun;
        let has_changed = self.run.lock().journal.has_changed();
        match self.journals() {
            Some(store) if is_first || has_changed => {
                writes.has_begun = true;
                self.write_entry(store, writes, is_first, Duration::ZERO).await
            }
            None if is_first => self.begin_in_memory(writes).await,
            _ => Ok(()),
        }
    }

    async fn begin_in_memory(&self, writes: &mut Writes) -> Result<(), Status> {
        // The journal of an expired request with the same id.
        self.local.take(self.request.record);
        if !self.local.make_room(now(), self.records.limits.window) {
            let message = format!(
                "the journals of unfinished requests have reached {} MiB in memory",
                local::BYTES_MAX >> 20
            );
            return Err(Status::new(Reason::Overloaded, Executed::No, message));
        }

        self.local.warning.call_once(|| {
            tracing::warn!(
                "the journals of steps are only in memory: if this worker stops, its open requests can stay unfinished; use Redis or \
                 PostgreSQL (`RPCNET_STORE`), or implement `RecordStore::journals`"
            );
        });
        self.append_to_log(writes).await?;
        writes.has_begun = true;
        Ok(())
    }

    /// Ends the writes of a run. A journal without an effect is needed too, because it proves that none has started.
    ///
    /// A failure has the effect of a crash at this point.
    pub(super) async fn close(&self, writes: &mut Writes, is_finished: bool) {
        writes.has_ended = true;
        if is_finished {
            return;
        }

        if let (Some(journals), Some(store)) = (self.journals(), &self.records.store) {
            let _ = self.write_entry(journals, writes, true, store.finish_timeout()).await;
        } else if writes.has_begun || self.local.make_room(now(), self.records.limits.window) {
            let entry = self.run.lock().journal.single_entry(UnixTime::now());
            self.local.insert(now(), self.request.record, entry.encode().into());
            let _ = self.append_to_log(writes).await;
        }
    }

    async fn write_entry(
        &self,
        store: &dyn JournalStore,
        writes: &mut Writes,
        has_rollback_record: bool,
        timeout: Duration,
    ) -> Result<(), Status> {
        let entry = self.run.lock().journal.next_entry(UnixTime::now(), writes.unconfirmed.take());
        let (Some(entry), Some(claimed)) = (entry, &self.request.store_record) else { return Ok(()) };

        let rollback_record = has_rollback_record.then(|| self.log().rollback_record(&self.summary()));
        let opens = if writes.is_open { None } else { self.durable.map(|run| Arc::clone(&run.request)) };
        let write = JournalEntry {
            record: claimed.record,
            fence: claimed.fence,
            index: entry.index,
            bytes: entry.encode(),
            rollback_record,
            opens,
        };

        writes.unconfirmed = Some(entry);
        let written = repeat_while_unavailable(&self.records, timeout, || store.write_journal(&write)).await;
        writes.has_lost_claim |= writes.is_open && matches!(written, Err(StoreError::Fenced));
        written.map_err(|error| Status::new(Reason::StoreUnavailable, Executed::No, error.to_string()))?;
        writes.unconfirmed = None;
        writes.is_open = self.durable.is_some();
        Ok(())
    }

    /// Adds the steps that may have run to the log. Doing so before each step would double the writes of a successful request.
    async fn append_to_log(&self, writes: &mut Writes) -> Result<(), Status> {
        if !self.records.has_store() {
            return Ok(());
        }

        let mut entry = self.summary();
        entry.ids.retain(|id| writes.logged.as_ref().is_none_or(|logged| !logged.contains(id)));
        if writes.logged.is_none() || !entry.ids.is_empty() {
            self.log().append(&entry).await?;
        }
        if writes.logged.is_none() {
            self.log().renew_mark().await?;
        }

        writes.logged.get_or_insert_default().extend(entry.ids);
        Ok(())
    }

    fn summary(&self) -> LoggedSteps {
        let Run { journal, logged_only, .. } = &*self.run.lock();
        let first_run_at = journal.header.first_run_at.unwrap_or_else(UnixTime::now);
        LoggedSteps { first_run_at, ids: &self.keyed_effects(journal) | logged_only }
    }

    fn keyed_effects(&self, journal: &Journal) -> BTreeSet<Uuid> {
        journal
            .steps()
            .iter()
            .filter(|step| step.has_keyed_effect())
            .map(|step| self.key.step_id(&step.name))
            .collect()
    }

    fn journals(&self) -> Option<&dyn JournalStore> {
        self.records.store.as_ref()?.journals()
    }

    fn log(&self) -> StepLog<'_> {
        StepLog { records: &self.records, request: self.key }
    }
}
