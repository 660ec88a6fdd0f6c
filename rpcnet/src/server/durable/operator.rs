//! Lists, shows, retries and cancels requests for an operator.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{
    describe::{self, key_of},
    earlier,
    held_request::HeldRequest,
    permissions::Obstructed,
    report::log,
    state::DurableCalls,
    steps::Phase,
};
use crate::{
    base::{Code, Executed, Reason, Status, log_limit::error_due},
    client::requests::{ALL_METHODS, Action, Change, Scope},
    idempotency::{
        DurableStore, ListPosition, NextRun, RequestFilter, RequestInfo, RequestPage, RequestQuery,
        RequestRow, RequestState, StepRow, Stop, WriteKind,
        store::{RecordId, StoreError, StoreFuture, StoredResponse},
    },
    server::routing::router::service_of,
    transport::Identity,
};

/// The time for which a permission waits for the end of a run. A run with a new step takes 5 s.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(6);

/// The time for which a cancel or a retry waits for the lock of another transaction.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(4);

/// The time between two attempts during these waits.
const PAUSE: Duration = Duration::from_millis(100);

const PAGE_ROWS_DEFAULT: usize = 100;
const PAGE_ROWS_MAX: usize = 1000;

/// The maximum number of requests that are read for one id. If several match, the error names them.
const ROWS_PER_ID_MAX: usize = 4;

/// The caller of an operator's method. It has the right to make that call.
pub(super) struct Operator {
    pub(super) calls: Arc<DurableCalls>,
    pub(super) identity: Option<Identity>,
    pub(super) may_read_texts: bool,
    /// The services of this server. Others can share its store, and its rules must not reveal their data.
    pub(super) services: Arc<BTreeSet<String>>,
    /// The ids of its methods that have an undo.
    pub(super) undoable: Arc<BTreeSet<u64>>,
    pub(super) turn: Turn,
}

/// The right of a call to use the store.
pub(super) struct Turn {
    room: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Turn {
    pub(super) fn new(room: Arc<Semaphore>) -> Self {
        Self { room, permit: None }
    }

    pub(super) async fn take(&mut self) {
        self.permit = Arc::clone(&self.room).acquire_owned().await.ok();
    }

    /// Suppose that an uncommitted statement has locked a request. The changes of other requests must not wait with its change.
    fn release(&mut self) {
        self.permit = None;
    }

    async fn pause(&mut self) {
        self.release();
        sleep(PAUSE).await;
        self.take().await;
    }
}

impl Operator {
    pub(super) async fn list(&self, scope: Scope, filter: RequestFilter) -> Result<RequestPage, Status> {
        let limit = filter.limit.unwrap_or(PAGE_ROWS_DEFAULT);
        if !(1..=PAGE_ROWS_MAX).contains(&limit) {
            return Err(invalid(format!("the limit is {limit}, and must be from 1 to {PAGE_ROWS_MAX}")));
        }
        if filter.state == Some(RequestState::Finished) {
            return Err(invalid("finished requests are not listed; show one by its id".to_owned()));
        }
        let selection = match filter.caller {
            Some(_) => self.query_with_visible_callers(scope)?,
            None => self.query(scope),
        };

        let query = RequestQuery {
            state: filter.state,
            caller: filter.caller,
            step: filter.step,
            older_than: filter.older_than.unwrap_or_default(),
            after: filter.after.as_deref().map(parse_position).transpose()?,
            // The further row shows whether a page follows.
            limit: limit + 1,
            ..selection
        };
        let mut rows = self.select(&query).await?;

        let has_more = rows.len() > limit;
        rows.truncate(limit);
        let next = if has_more { rows.last().map(|row| format_position(row.position)) } else { None };
        Ok(RequestPage { requests: rows.into_iter().map(|row| self.to_info(row)).collect(), next })
    }

    pub(super) async fn show(&self, scope: Scope, id: Uuid) -> Result<Option<RequestInfo>, Status> {
        let Some(row) = self.find(scope, id).await? else { return Ok(None) };
        self.with_details(row).await.map(Some)
    }

    pub(super) async fn change(&mut self, change: Change) -> Result<RequestInfo, Status> {
        let Change { scope, id, action } = change;
        let row = self.find(scope, id).await?.ok_or_else(|| not_found(id))?;

        // Without a rule, a local program is trusted only because it can call the methods of this server anyway.
        if self.identity.is_none() && !self.is_own(&row) {
            let message = "the request belongs to a service that this server does not have; call one of its workers, or use SQL";
            return Err(Status::new(Reason::PermissionDenied, Executed::No, message));
        }

        match (action, row.state) {
            (_, RequestState::Finished) => Err(has_finished(id, &row)),
            (Action::Cancel | Action::CancelWithoutUndo, RequestState::Cancelled) => {
                self.with_details(row).await
            }
            (action @ (Action::Cancel | Action::CancelWithoutUndo), _) => {
                self.cancel(id, &row, &action).await
            }
            (_, RequestState::Cancelled) => {
                Err(refused(format!("request {id} is cancelled, and cannot run again")))
            }
            (Action::Retry, _) => self.retry(id, row).await,
            (action, _) => {
                self.permit(id, &row, &action).await?;
                self.turn.take().await;

                let context = "the permission is stored, but the retry after it has failed";
                self.retry(id, row).await.map_err(|status| after_change(status).with_context(context))
            }
        }
    }

    async fn retry(&mut self, id: Uuid, row: RequestRow) -> Result<RequestInfo, Status> {
        let info = self.with_details(row.clone()).await?;

        let record = row.position.record;
        if !self.write(id, &row, "retry", |store, _| store.make_due(record)).await? {
            return Err(has_ended(id));
        }
        Ok(info)
    }

    async fn cancel(&mut self, id: Uuid, row: &RequestRow, action: &Action) -> Result<RequestInfo, Status> {
        // The request can be older than the undo of its method, and this worker can be older than the request.
        let undo = match action {
            Action::CancelWithoutUndo => Some(false),
            _ => self.undoable.contains(&row.request.method_id).then_some(true),
        };
        let record = row.position.record;
        self.write(id, row, action.name(), |store, operator| store.cancel(record, operator, undo)).await?;

        self.calls.engine.watcher.handle_change(record);
        self.calls.engine.runner_needed.notify_one();

        // Only now is the list of its own steps final. Another operator can have been faster, and so can the handler.
        match self.read_again(row).await.map_err(after_change)? {
            Some(row) if row.state == RequestState::Finished => Err(has_finished(id, &row)),
            Some(row) => self.with_details(row).await.map_err(after_change),
            None => Err(has_ended(id)),
        }
    }

    /// Removes an obstacle while it holds the claim of the request, so that no run starts meanwhile.
    async fn permit(&mut self, id: Uuid, row: &RequestRow, action: &Action) -> Result<(), Status> {
        let mut held = self.claim(id, row).await?;

        // The writes of a claim wait for their locks themselves.
        self.turn.release();

        let changed = match held.take_steps().await {
            Ok(steps) => {
                let phase = Phase::of(&steps, held.is_cancelled);
                let request = Obstructed {
                    key: held.request.key(),
                    stop: &held.stop,
                    steps,
                    phase,
                    facts: &mut held.facts,
                };
                request.apply(action, Uuid::new_v4())
            }
            Err(failure) => {
                held.stop = failure.to_stop();
                Err(failure.message)
            }
        };
        let next =
            NextRun { run_in: row.run_in.or(Some(Duration::ZERO)), ..held.unchanged_run(Duration::ZERO) };

        let step = match changed {
            Ok(step) => step,
            Err(problem) => {
                let _ = held.end(WriteKind::Release(next)).await;
                return Err(refused(format!("request {id} was not changed: {problem}")));
            }
        };

        // A repeated command must not apply to the run that this one allows.
        let next = NextRun { stop: Stop { obstacle: None, ..next.stop.clone() }, ..next };
        let written = async {
            held.write(Vec::new(), WriteKind::Facts(held.facts)).await?;
            held.end_with(Vec::from_iter(step.clone()), WriteKind::Release(next)).await
        };
        let written = written.await;

        let new_id = matches!(action, Action::Allow { with_new_id: true, .. });
        let change = step.as_ref().map(|step| (step.name.as_str(), new_id.then_some(step.id)));
        self.log(row, action.name(), change, written.is_ok());
        written.map(drop).map_err(|error| store_failed(&error, Executed::Unknown))
    }

    async fn claim(&mut self, id: Uuid, row: &RequestRow) -> Result<HeldRequest, Status> {
        let give_up_at = Instant::now() + CLAIM_WAIT_MAX;

        loop {
            let claimed = self.store()?.take(row.position.record).await;
            if let Some(claimed) = claimed.map_err(|error| store_failed(&error, Executed::No))? {
                return Ok(HeldRequest::new(self.calls.engine.records(), claimed));
            }

            let state = self.read_again(row).await?.map(|row| row.state);
            if matches!(state, None | Some(RequestState::Cancelled | RequestState::Finished)) {
                return Err(has_ended(id));
            }
            if Instant::now() >= give_up_at {
                return Err(refused(format!("a worker runs request {id} at this moment; look at it again")));
            }
            self.turn.pause().await;
        }
    }

    /// Returns an error if several requests match. A caller can also use the key of another request as its request id.
    async fn find(&self, scope: Scope, id: Uuid) -> Result<Option<RequestRow>, Status> {
        let mut rows = self.select_by_id(scope, id).await?;
        if rows.len() <= 1 {
            return Ok(rows.pop());
        }

        let describe = |row| {
            let RequestInfo { key, request_id, method, caller, .. } = self.to_info(row);
            let unique_id = if key == id { request_id.unwrap_or(key) } else { key };
            format!("{unique_id} ({method}{})", caller.map(|name| format!(" of {name}")).unwrap_or_default())
        };
        let others = Vec::from_iter(rows.into_iter().map(describe)).join(", ");
        Err(invalid(format!(
            "several requests have the id {id}; pass the other id of one instead, such as {others}"
        )))
    }

    async fn read_again(&self, row: &RequestRow) -> Result<Option<RequestRow>, Status> {
        let scope = Scope { methods: row.request.method.clone(), except: Vec::new() };
        let rows = self.select_by_id(scope, key_of(row.position.record)).await?;
        Ok(rows.into_iter().find(|found| found.position.record == row.position.record))
    }

    async fn select_by_id(&self, scope: Scope, id: Uuid) -> Result<Vec<RequestRow>, Status> {
        self.select(&RequestQuery { id: Some(id), limit: ROWS_PER_ID_MAX, ..self.query(scope) }).await
    }

    fn query(&self, scope: Scope) -> RequestQuery {
        RequestQuery {
            cluster: self.calls.cluster_name().to_owned(),
            methods: (scope.methods != ALL_METHODS).then(|| vec![scope.methods]),
            except: scope.except,
            ..RequestQuery::default()
        }
    }

    /// A filter by the caller reveals its name, so it selects only among the requests whose callers this reader gets.
    fn query_with_visible_callers(&self, scope: Scope) -> Result<RequestQuery, Status> {
        let service = service_of(&scope.methods).unwrap_or(&scope.methods);

        match self.may_read_texts {
            true if self.services.contains(service) => Ok(self.query(scope)),
            true if service == ALL_METHODS => Ok(RequestQuery {
                methods: Some(self.services.iter().cloned().collect()),
                ..self.query(scope)
            }),
            _ => {
                let message = "a filter by the caller needs a worker of the service that allows this identity `rpcnet/*`";
                Err(Status::new(Reason::PermissionDenied, Executed::No, message))
            }
        }
    }

    fn is_own(&self, row: &RequestRow) -> bool {
        service_of(&row.request.method).is_some_and(|service| self.services.contains(service))
    }

    fn name(&self) -> &str {
        self.identity.as_ref().map_or("anonymous", Identity::as_str)
    }

    /// A server whose store cannot keep requests has none.
    async fn select(&self, query: &RequestQuery) -> Result<Vec<RequestRow>, Status> {
        let Ok(store) = self.store() else { return Ok(Vec::new()) };
        store.list(query).await.map_err(|error| store_failed(&error, Executed::No))
    }

    fn store(&self) -> Result<&dyn DurableStore, Status> {
        let store = self.calls.engine.records().durable_store();
        store.ok_or_else(|| refused("the store of this server keeps no durable requests".to_owned()))
    }

    /// Returns `None` for a journal in an unknown format.
    async fn read_steps(&self, row: &RequestRow) -> Result<Option<Vec<StepRow>>, Status> {
        let (store, record) = (self.store()?, row.position.record);
        let unavailable = |error| store_failed(&error, Executed::No);

        if let Some(steps) = store.read_steps(record).await.map_err(unavailable)? {
            return Ok(Some(steps));
        }
        let journal = store.read_journal(record).await.map_err(unavailable)?;

        // A worker can have converted the journal in between.
        if let Some(steps) = store.read_steps(record).await.map_err(unavailable)? {
            return Ok(Some(steps));
        }
        let conversion = earlier::convert(self.calls.engine.records(), row.request.key(), &journal).await?;
        Ok(conversion.map(|conversion| conversion.rows))
    }

    async fn with_details(&self, row: RequestRow) -> Result<RequestInfo, Status> {
        let (steps, shows_texts) = (self.read_steps(&row).await?, self.shows_texts(&row));
        Ok(describe::details(row, steps, shows_texts))
    }

    fn to_info(&self, row: RequestRow) -> RequestInfo {
        let shows_texts = self.shows_texts(&row);
        describe::summary(row, shows_texts)
    }

    fn shows_texts(&self, row: &RequestRow) -> bool {
        self.may_read_texts && self.is_own(row)
    }

    /// Makes a change in the name of this operator, and returns whether it has happened. Logs it unless it has certainly not.
    async fn write(
        &mut self,
        id: Uuid,
        row: &RequestRow,
        action: &str,
        change: impl for<'a> Fn(&'a dyn DurableStore, &'a str) -> StoreFuture<'a, bool>,
    ) -> Result<bool, Status> {
        let give_up_at = Instant::now() + LOCK_WAIT_MAX;

        let result = loop {
            match change(self.store()?, self.name()).await {
                Err(StoreError::Locked) if Instant::now() < give_up_at => self.turn.pause().await,
                Err(StoreError::Locked) => return Err(is_locked(id)),
                result => break result,
            }
        };

        if !matches!(result, Ok(false)) {
            self.log(row, action, None, result.is_ok());
        }
        result.map_err(|error| store_failed(&error, Executed::Unknown))
    }

    /// These lines have the level of a warning, so that a usual filter keeps them.
    fn log(&self, row: &RequestRow, action: &str, allowed: Option<(&str, Option<Uuid>)>, is_confirmed: bool) {
        let verb = if is_confirmed { "has" } else { "may have" };

        log!(
            warn,
            row.request,
            operator = self.name(),
            action,
            step = allowed.map(|(step, _)| step),
            new_id = allowed.and_then(|(_, id)| id).map(tracing::field::display),
            "an operator {verb} changed a durable request"
        );
    }
}

fn format_position(position: ListPosition) -> String {
    format!("{:x}.{:x}", position.opened_at.cast_unsigned(), position.record.to_bits())
}

fn parse_position(text: &str) -> Result<ListPosition, Status> {
    let position = text.split_once('.').and_then(|(time, record)| {
        let opened_at = u64::from_str_radix(time, 16).ok()?.cast_signed();
        Some(ListPosition { opened_at, record: RecordId::from_bits(u128::from_str_radix(record, 16).ok()?) })
    });
    position.ok_or_else(|| {
        invalid("`after` is no position; pass the one that the previous page has returned".to_owned())
    })
}

fn not_found(id: Uuid) -> Status {
    let message = format!(
        "request {id} is not open, and not stored: it has never arrived, its result has expired, or it belongs to another service"
    );
    Status::with_code(Code::NotFound, Reason::Unspecified, Executed::No, message)
}

fn has_finished(id: Uuid, row: &RequestRow) -> Status {
    let result =
        if row.response.as_ref().is_some_and(StoredResponse::is_error) { "an error" } else { "success" };
    let message = format!("request {id} is not open: it has finished with {result}, and was not changed");
    Status::with_code(Code::NotFound, Reason::Unspecified, Executed::No, message)
}

fn has_ended(id: Uuid) -> Status {
    let message = format!("request {id} is not open any more: it has just ended, and was not changed");
    Status::with_code(Code::NotFound, Reason::Unspecified, Executed::No, message)
}

fn is_locked(id: Uuid) -> Status {
    let message = format!(
        "cannot change request {id}: another transaction has locked it for {LOCK_WAIT_MAX:?}; commit or roll back that transaction"
    );
    refused(message)
}

/// An error that follows a change must not tell the operator that nothing has happened.
fn after_change(status: Status) -> Status {
    status.with_executed(Executed::Unknown)
}

fn refused(message: String) -> Status {
    Status::with_code(Code::FailedPrecondition, Reason::Unspecified, Executed::No, message)
}

fn invalid(message: String) -> Status {
    Status::with_code(Code::InvalidArgument, Reason::Unspecified, Executed::No, message)
}

/// Only the log gets the error of a database, which can name hosts. A slow list does not make the store count as unhealthy.
fn store_failed(error: &StoreError, executed: Executed) -> Status {
    if let Some(due) = error_due("failed operator", "", error) {
        tracing::warn!(%error, suppressed = due.suppressed, "cannot read or change the open requests for an operator");
    }
    Status::new(
        Reason::StoreUnavailable,
        executed,
        "the store of the requests has failed (the log of the server has the cause)",
    )
}
