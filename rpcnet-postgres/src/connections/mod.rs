//! The connections of the store and of the leases, which handlers cannot use up.
//!
//! The pool of sqlx does not fit. It pings a returned connection without a timeout, keeps connections to a former primary, and
//! replaces a connection whose statement still runs in PostgreSQL.
//!
//! This module replaces connections that are broken, silent or read-only. `target` finds the primary, and also creates the pool for handlers.

mod password_file;
mod target;
mod tls;
mod url;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::transport::BoxFuture;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row, postgres::PgRow};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};

pub(crate) use self::{
    target::{Target, check_writable},
    tls::TlsDefault,
};
use crate::{
    error::{DatabaseError, within},
    sql::{limit_lock_waits, random_bigint},
};

/// A connection that was unused for longer is replaced, because firewalls drop idle connections silently.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause between two attempts to connect to a server that is starting.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two checks of an overdue statement, and their timeout.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs each transaction as one message. It needs no state in the session, and so works through PgBouncer in transaction mode, and a
/// paused process holds no lock. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Connections(Arc<Shared>);

struct Shared {
    target: Target,
    connect_timeout: Duration,
    general: Arc<Lane>,
    /// One connection for statements that never wait for the disk or for a standby.
    reserved: Arc<Lane>,
    overdue: AtomicUsize,
    overdue_ended: Notify,
}

/// A limited number of connections.
struct Lane {
    slots: Arc<Semaphore>,
    idle: Mutex<Vec<(PgConnection, Instant)>>,
}

/// The right to have one connection of a lane. Dropping it returns the connection.
struct Slot {
    lane: Arc<Lane>,
    connection: Option<PgConnection>,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    /// Creates a pool that opens up to `general_max` connections, and the reserved one.
    pub(crate) fn new(target: Target, general_max: usize, connect_timeout: Duration) -> Self {
        Self(Arc::new(Shared {
            target,
            connect_timeout,
            general: Lane::new(general_max),
            reserved: Lane::new(1),
            overdue: AtomicUsize::new(0),
            overdue_ended: Notify::new(),
        }))
    }

    /// Runs statements in one transaction, and returns the row of the last one. They run again if their connection breaks.
    ///
    /// Their values must be numbers, or come from [`crate::sql`].
    pub(crate) async fn run(&self, statements: &str, timeout: Duration) -> Result<PgRow, DatabaseError> {
        self.run_tracked(statements, timeout, &mut false).await.and_then(last_row)
    }

    /// Like [`run`](Self::run), with all rows. Sets `may_have_run` once the transaction can commit, also if the future is then dropped.
    pub(crate) async fn run_tracked(
        &self,
        statements: &str,
        timeout: Duration,
        may_have_run: &mut bool,
    ) -> Result<Vec<PgRow>, DatabaseError> {
        self.run_in(&self.0.general, statements, timeout, may_have_run).await
    }

    /// Like [`run`](Self::run), on the reserved connection and without waiting for the disk.
    pub(crate) async fn run_reserved(
        &self,
        statements: &str,
        timeout: Duration,
    ) -> Result<PgRow, DatabaseError> {
        let statements = format!("SET LOCAL synchronous_commit = off; {statements}");
        self.run_in(&self.0.reserved, &statements, timeout, &mut false).await.and_then(last_row)
    }

    /// Returns whether a transaction can still commit although its timeout has passed.
    pub(crate) fn has_overdue(&self) -> bool {
        self.0.overdue.load(Ordering::SeqCst) > 0
    }

    /// Waits until such a transaction has ended.
    pub(crate) async fn overdue_ended(&self) {
        self.0.overdue_ended.notified().await;
    }

    /// See [`Target::renew_pool`].
    pub(crate) fn renew_pool(&self) {
        self.0.target.renew_pool();
    }

    async fn run_in(
        &self,
        lane: &Arc<Lane>,
        statements: &str,
        timeout: Duration,
        may_have_run: &mut bool,
    ) -> Result<Vec<PgRow>, DatabaseError> {
        let attempts = async {
            let mut is_repeat = false;
            loop {
                let slot = self.find_slot(lane, timeout).await?;

                // In a task, so that the slot stays taken if the caller gives up.
                let could_have_run = std::mem::replace(may_have_run, true);
                let task = tokio::spawn(self.clone().execute(slot, statements.to_owned(), timeout));

                match task.await.unwrap_or(Err(DatabaseError::NoConnection)) {
                    Err(error) if error.needs_new_connection() && !is_repeat => is_repeat = true,
                    Err(error) if error.is_lock_timeout() => {
                        *may_have_run = could_have_run;
                        return Err(error);
                    }
                    result => return result,
                }
            }
        };
        within(timeout, attempts).await
    }

    /// Open connections still work while the database refuses new ones, for example at its limit. A renewal then takes one of them.
    async fn find_slot(&self, lane: &Arc<Lane>, timeout: Duration) -> Result<Slot, DatabaseError> {
        if Arc::ptr_eq(lane, &self.0.reserved)
            && let Ok(slot) = self.connected_slot(lane, Duration::ZERO).await
        {
            return Ok(slot);
        }
        self.connected_slot(&self.0.general, timeout).await
    }

    async fn connected_slot(&self, lane: &Arc<Lane>, timeout: Duration) -> Result<Slot, DatabaseError> {
        let mut slot = lane.take_slot().await;
        if slot.connection.is_some() {
            return Ok(slot);
        }

        // In a task, so that a slow login still yields a connection for the next statement.
        let shared = Arc::clone(&self.0);
        let connect = async move {
            let started_at = Instant::now();
            while slot.connection.is_none() {
                match shared.target.connect(shared.connect_timeout.max(timeout)).await {
                    Ok(connection) => slot.connection = Some(connection),
                    Err(error)
                        if error.is_starting() && started_at.elapsed() + 2 * CONNECT_INTERVAL < timeout =>
                    {
                        // If the database is at its limit, another statement may return a connection meanwhile.
                        sleep(CONNECT_INTERVAL).await;
                        slot.connection = slot.lane.take_idle();
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(slot)
        };
        tokio::spawn(connect).await.unwrap_or(Err(DatabaseError::NoConnection))
    }

    /// Runs the statements until they end or their connection is given up.
    async fn execute(
        self,
        mut slot: Slot,
        statements: String,
        timeout: Duration,
    ) -> Result<Vec<PgRow>, DatabaseError> {
        let mut connection = slot.connection.take().ok_or(DatabaseError::NoConnection)?;

        // The functions rely on a new snapshot per statement, whatever the default of the database is. The lock shows to other
        // connections that the transaction has not ended, also through a pooler. A wait for another lock would outlast the timeout, and keep
        // the slot.
        let (lock, limit) = (random_bigint(), limit_lock_waits(timeout));
        let sql = format!(
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT {limit} FROM pg_advisory_xact_lock_shared({lock}); {statements}"
        );

        // Reads to the end, because the row arrives before the commit.
        let mut rows = connection.fetch_all(AssertSqlSafe(sql));
        let result = match tokio::time::timeout(timeout, &mut rows).await {
            Ok(result) => Some(result),
            Err(_) => {
                // If this connection has gone silent, the idle ones probably have too.
                slot.lane.idle.lock().clear();
                let is_reserved = Arc::ptr_eq(&slot.lane, &self.0.reserved);
                if is_reserved { None } else { self.wait_while_running(&mut rows, lock).await }
            }
        };
        drop(rows);

        let result = result.ok_or(DatabaseError::Timeout(timeout))?.map_err(DatabaseError::from);
        if result.as_ref().is_err_and(DatabaseError::needs_new_connection) {
            // After a restart or a switchover, all connections are useless.
            slot.lane.idle.lock().clear();
        } else {
            slot.connection = Some(connection);
        }
        result
    }

    /// Waits for an overdue response for as long as PostgreSQL may be working on it.
    ///
    /// A commit that waits for a standby does not notice that its connection is closed. Each replacement would add a process to the
    /// database, until it accepts no more clients.
    async fn wait_while_running<T>(&self, response: impl Future<Output = T>, lock: i64) -> Option<T> {
        self.0.overdue.fetch_add(1, Ordering::SeqCst);
        let response = tokio::select! {
            biased;
            response = response => Some(response),
            () = self.wait_until_unlocked(lock) => None,
        };

        self.0.overdue.fetch_sub(1, Ordering::SeqCst);
        self.0.overdue_ended.notify_one();
        response
    }

    /// Boxed, because it is reached from the function that it calls.
    fn wait_until_unlocked(&self, lock: i64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let probe = format!("SELECT pg_try_advisory_xact_lock({lock})");
            while !self
                .run_reserved(&probe, PROBE_INTERVAL)
                .await
                .is_ok_and(|row| matches!(row.try_get(0), Ok(true)))
            {
                sleep(PROBE_INTERVAL).await;
            }
        })
    }
}

pub(crate) fn last_row(mut rows: Vec<PgRow>) -> Result<PgRow, DatabaseError> {
    rows.pop().ok_or(DatabaseError::Protocol)
}

impl Lane {
    fn new(connections_max: usize) -> Arc<Self> {
        Arc::new(Self { slots: Arc::new(Semaphore::new(connections_max)), idle: Mutex::default() })
    }

    /// Waits for a slot, which has an idle connection if there is one.
    async fn take_slot(self: &Arc<Self>) -> Slot {
        let permit = Arc::clone(&self.slots).acquire_owned().await.expect("the semaphore is never closed");
        Slot { lane: Arc::clone(self), connection: self.take_idle(), _permit: permit }
    }

    fn take_idle(&self) -> Option<PgConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|(_, since)| since.elapsed() < IDLE_TIME_MAX);
        idle.pop().map(|(connection, _)| connection)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.lane.idle.lock().extend(self.connection.take().map(|connection| (connection, Instant::now())));
    }
}
