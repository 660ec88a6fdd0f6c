//! The requests of durable methods, and their steps.
//!
//! | files | content |
//! |---|---|
//! | `writes` | stores a new request, and the steps of its runs |
//! | `claims` | finds and claims the requests that are due |
//! | `reads`, `rows` | reads a request and its steps |
//! | `operations` | the statements of operators, and the sweep |
//! | `rehearsal` | runs each kind of statement at the start |
//! | `requests_v1.sql`, `cancel_v1.sql`, `fast_path.sql` | the part `requests` of the schema, which is that of release 0.2.5 |
//! | `steps_v1.sql` | the part `steps`, with the functions that this folder calls |

mod claims;
mod operations;
mod reads;
mod rehearsal;
mod rows;
mod writes;

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use rpcnet::{
    store::{Claim, RecordId, StoreFuture},
    workspace::{
        ClaimedRequest, Demand, DurableRequest, DurableStore, EarlierJournal, FoundRequest, OpenSummary,
        Opened, RequestQuery, RequestRow, StepRow, StepWrite, Written,
    },
};
use sqlx::{Row, postgres::PgRow};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};

use self::claims::Search;
use super::{database::Database, earlier, function_calls::FunctionCalls, open_error, records::Records};
use crate::{
    error::{DENIED, DatabaseError, LOCK_TIMEOUT},
    requirements::check_encoding,
    schema::{INSTALL_TIMEOUT, READ_AND_WRITE, Schema},
};

/// The parts of the schema that only a store with durable methods installs. A new version of a part would lock out earlier workers.
pub(super) const PARTS: [&Schema; 2] = [&REQUESTS, &STEPS];

const REQUESTS: Schema = Schema {
    part: "requests",
    steps: &[concat!(
        include_str!("requests_v1.sql"),
        include_str!("cancel_v1.sql"),
        "\n",
        include_str!("fast_path.sql")
    )],
    rights: &[("requests", READ_AND_WRITE)],
};

const STEPS: Schema =
    Schema { part: "steps", steps: &[include_str!("steps_v1.sql")], rights: &[("steps", READ_AND_WRITE)] };

/// The time for which the running workers get the table between two attempts to change it.
const INSTALL_PAUSE: Duration = Duration::from_secs(1);

/// The state of a store that only durable methods need.
pub(super) struct Requests {
    installed: OnceCell<()>,
    unflushed: FunctionCalls,
    search: Mutex<Search>,
}

impl Requests {
    pub(super) fn new(database: Database) -> Self {
        Self {
            installed: OnceCell::new(),
            unflushed: FunctionCalls::unflushed(database),
            search: Mutex::default(),
        }
    }

    pub(super) fn is_installed(&self) -> bool {
        self.installed.initialized()
    }
}

/// Creates the tables if they are missing. Each operation starts with this, because a program can add a service to a bound server.
async fn install(records: &Records) -> Result<(), DatabaseError> {
    let Database { connections, schema, timeout } = &records.database;

    let install = || async {
        check_encoding(records.database.run("SHOW server_encoding").await?.try_get(0)?)?;
        REQUESTS.install_further_part(connections, schema, *timeout).await?;

        let give_up_at = Instant::now() + INSTALL_TIMEOUT;
        while let Err(error) = STEPS.install_further_part(connections, schema, *timeout).await {
            if !error.is_lock_timeout() || Instant::now() >= give_up_at {
                return Err(error);
            }
            sleep(INSTALL_PAUSE).await;
        }

        rehearsal::run(records).await
    };
    records.requests.installed.get_or_try_init(install).await.copied()
}

/// Runs statements in one transaction, and returns all their rows.
async fn run(
    records: &Records,
    statements: &str,
    timeout_min: Duration,
) -> Result<Vec<PgRow>, DatabaseError> {
    install(records).await?;

    let Database { connections, timeout, .. } = &records.database;
    connections.run_tracked(statements, timeout_min.max(*timeout), &mut false).await
}

impl DurableStore for Records {
    fn prepare(&self) -> StoreFuture<'_, ()> {
        Box::pin(async {
            install(self).await.map_err(|error| {
                let advice = match error.code() {
                    Some(LOCK_TIMEOUT) => "; end the transactions that have used the table `requests`",
                    Some(DENIED) => "; if this user may not change tables, run the SQL of `PostgresStore::durable_schema`, and grant the rights on both",
                    _ => "",
                };
                open_error(format_args!("cannot prepare the tables `requests` and `steps`: {error}{advice}"))
            })
        })
    }

    fn open<'a>(
        &'a self,
        claim: &'a Claim,
        request: &'a DurableRequest,
        adopts: Option<u64>,
        flushes: bool,
    ) -> StoreFuture<'a, Opened> {
        Box::pin(writes::open(self, claim, request, adopts, flushes))
    }

    fn find(&self, record: RecordId, with_arguments: bool) -> StoreFuture<'_, Option<FoundRequest>> {
        Box::pin(async move { Ok(reads::find(self, record, with_arguments).await?) })
    }

    fn find_all<'a>(&'a self, records: &'a [RecordId]) -> StoreFuture<'a, BTreeMap<RecordId, FoundRequest>> {
        Box::pin(async move { Ok(reads::find_all(self, records).await?) })
    }

    fn take_due<'a>(
        &'a self,
        cluster: &'a str,
        demands: &'a [Demand],
        takes_expired: bool,
    ) -> StoreFuture<'a, Vec<ClaimedRequest>> {
        Box::pin(async move { Ok(claims::take_due(self, cluster, demands, takes_expired).await?) })
    }

    fn take(&self, record: RecordId) -> StoreFuture<'_, Option<ClaimedRequest>> {
        Box::pin(async move { Ok(claims::take(self, record).await?) })
    }

    fn write<'a>(&'a self, write: &'a StepWrite) -> StoreFuture<'a, Written> {
        Box::pin(writes::write(self, write))
    }

    fn read_steps(&self, record: RecordId) -> StoreFuture<'_, Option<Vec<StepRow>>> {
        Box::pin(async move { Ok(reads::steps(self, record).await?) })
    }

    fn read_journal(&self, record: RecordId) -> StoreFuture<'_, EarlierJournal> {
        Box::pin(async move {
            Ok(earlier::read_journal(&self.database, record, &self.has_failed_over_sql()).await?)
        })
    }

    fn sweep(&self) -> StoreFuture<'_, ()> {
        Box::pin(async {
            operations::sweep(self).await?;
            Ok(earlier::sweep_pins(&self.database).await?)
        })
    }

    fn summarize<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, Vec<OpenSummary>> {
        Box::pin(async { Ok(operations::summarize(self, cluster).await?) })
    }

    fn list<'a>(&'a self, query: &'a RequestQuery) -> StoreFuture<'a, Vec<RequestRow>> {
        Box::pin(async {
            let Database { connections, schema, timeout } = &self.database;
            if !self.requests.is_installed() && !REQUESTS.is_installed(connections, schema, *timeout).await? {
                return Ok(Vec::new());
            }
            Ok(operations::list(self, query).await?)
        })
    }

    fn make_due(&self, record: RecordId) -> StoreFuture<'_, bool> {
        Box::pin(operations::make_due(self, record))
    }

    fn cancel<'a>(
        &'a self,
        record: RecordId,
        operator: &'a str,
        undo: Option<bool>,
    ) -> StoreFuture<'a, bool> {
        Box::pin(operations::cancel(self, record, operator, undo))
    }
}
