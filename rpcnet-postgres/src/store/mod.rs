//! Stores the records of keyed calls in PostgreSQL, where several servers share them.
//!
//! A new version of `v1.sql` would lock out the workers of release 0.2.5. So reads are plain statements, and later features
//! have a separate part of the schema.
//!
//! | files | content |
//! |---|---|
//! | `records`, `claims`, `renewals`, `lost_claims`, `v1.sql` | the records, and their claims |
//! | `commit` | writes a record in the transaction of a handler |
//! | `group_commit`, `function_calls` | let concurrent claims and writes share a transaction |
//! | `durable/` | the requests of durable methods, and their steps |
//! | `earlier/` | the journals of earlier releases |
//! | `import` | copies a store in Redis or redb |
//! | `history` | detects failovers |
//! | `settings`, `database`, `durability`, `ownership`, `pooler` | the start of a store |

mod claims;
mod commit;
mod database;
mod durability;
mod durable;
mod earlier;
mod function_calls;
mod group_commit;
mod history;
#[cfg(feature = "__import")]
pub(crate) mod import;
mod lost_claims;
mod ownership;
mod pooler;
mod records;
mod renewals;
mod settings;

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use rpcnet::{
    Context, StepError,
    store::{
        Claim, ClaimResult, ClaimedRecord, RecordId, RecordState, RecordStore, RequestOutcome, StoreError,
        StoreFuture, StoredResponse,
    },
    transport::BoxFuture,
    workspace::{DurableStore, LastingFault, MissingSetting, Ownership, StoreUrl},
};
use serde::Serialize;
use sqlx::{PgPool, Postgres, Transaction};

use self::records::{Records, SCHEMA};
pub use self::{commit::CommitError, settings::PostgresSettings};
use crate::{
    connections::{Connections, Target, TlsDefault},
    schema::{DEFAULT_SCHEMA, Schema, schema_name},
};

/// The time between two clean-ups.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(1);

/// Stores the records of keyed calls in PostgreSQL, where several servers share them.
///
/// If several servers receive the same request, one of them runs it, and the others wait for its response. With
/// [`commit`](Self::commit), the record and the data of the handler are written in one transaction:
///
/// ```no_run
/// use rpcnet::prelude::*;
/// use rpcnet_postgres::{PostgresSettings, PostgresStore, sqlx};
///
/// #[rpc_trait]
/// trait Bank {
///     #[rpc(on_unknown = "rerun")]
///     async fn pay(&self, ctx: Context, request_id: Uuid, cents: i64) -> rpcnet::Result<i64>;
/// }
///
/// struct BankService {
///     pool: sqlx::PgPool,
///     store: PostgresStore,
/// }
///
/// impl Bank for BankService {
///     async fn pay(&self, ctx: Context, _request_id: Uuid, cents: i64) -> rpcnet::Result<i64> {
///         let failed = |_| ctx.not_executed(rpcnet::AppError::msg("the ledger is unavailable"));
///
///         let mut transaction = self.pool.begin().await.map_err(failed)?;
///         let insert = sqlx::query_scalar("INSERT INTO ledger (cents) VALUES ($1) RETURNING id").bind(cents);
///         let id = insert.fetch_one(&mut *transaction).await.map_err(failed)?;
///
///         self.store.commit(&ctx, transaction, Ok(id)).await?
///     }
/// }
///
/// # #[tokio::main] async fn main() -> rpcnet::Result<()> {
/// let pool = sqlx::PgPool::connect("postgres://bank@localhost/bank").await?;
/// let store = PostgresStore::with_pool(&pool, PostgresSettings::default()).await?;
///
/// let service = BankServer::new(BankService { pool, store: store.clone() });
/// Server::builder().service(service).store(store).bind("127.0.0.1:7000").await?.serve().await;
/// # Ok(()) }
/// ```
///
/// # What is not guaranteed
///
/// - Effects outside the transaction, such as an email, can happen again in a rerun. An expired lease does not stop the first execution.
/// - The records are as durable as the database. A failover with asynchronous replication can lose a record together with its
///   transaction, although the caller has got the response. The store detects the failover, and rejects the retries of earlier calls
///   that have no record, unless the method has `on_unknown = "rerun"`. A repeat that is not marked as a retry runs again.
/// - The number of records is limited only by [`PostgresSettings::window`].
///
/// # Cost
///
/// A new request takes one more commit, or two without [`commit`](Self::commit). Concurrent requests share them. A repeat
/// takes one read. A record with a small response takes 400 to 700 bytes. Clones share the connections.
#[derive(Clone)]
pub struct PostgresStore {
    records: Arc<Records>,
    pool: PgPool,
    stated_owner: Option<Arc<str>>,
}

impl PostgresStore {
    /// Connects to `postgres://user:password@host:5432/database`, and creates or upgrades the [schema](Self::schema) if necessary.
    /// Reconnects automatically.
    ///
    /// Add `?sslmode=verify-full` to require TLS with a valid certificate, and `&sslrootcert=FILE` for a private CA. In a process with
    /// `RPCNET_SECURITY`, that mode is the default for a remote host. Each new connection reads the file.
    ///
    /// If the URL has several hosts, as in `@one:5432,two:5432/`, the store uses the primary. Further parameters override the
    /// [settings](PostgresSettings), as in `?namespace=shop&window=48h`. An unknown parameter is an error.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if the URL or a setting is invalid, if the connection or the login fails, if the schema cannot be
    /// created or has a newer version, if the server can only read, or if the user lacks a right.
    pub async fn connect(url: &str, settings: PostgresSettings) -> Result<Self, StoreError> {
        Self::open_url(url, settings, TlsDefault::of_process()).await
    }

    /// Like [`connect`](Self::connect) in a process with `RPCNET_SECURITY`. For an `App`, which can get its certificates in other ways.
    #[doc(hidden)]
    pub async fn connect_secured(url: &str, settings: PostgresSettings) -> Result<Self, StoreError> {
        Self::open_url(url, settings, TlsDefault::VerifyRemoteHosts).await
    }

    /// Connects to the database of `pool`, like [`connect`](Self::connect).
    ///
    /// The store opens its own connections with the current options of the pool, so handlers that use up the pool cannot delay the
    /// renewal of their leases. The callbacks of the pool do not run on these connections. `RPCNET_SECURITY` does not change
    /// their `sslmode`, so set it in the pool.
    ///
    /// # Errors
    ///
    /// The same as for [`connect`](Self::connect).
    pub async fn with_pool(pool: &PgPool, settings: PostgresSettings) -> Result<Self, StoreError> {
        Self::open(Target::Pool(pool.clone()), settings.namespace, settings.owner, settings).await
    }

    /// Returns a pool for your own queries in the database of the store, such as the transaction for [`commit`](Self::commit).
    ///
    /// It opens up to [`connections`](PostgresSettings::connections) further connections as it needs them, and follows the store to a new
    /// primary. After [`with_pool`](Self::with_pool), it is that pool.
    ///
    /// Your queries have no timeout. In a durable method, run them in a [step](Context::run_step_within), and elsewhere with [`tokio::time::timeout`], because a database
    /// can stop responding without closing its connections.
    pub fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Checks that the queries of sqlx work on the [`pool`](Self::pool). Call it at the start. It opens one connection.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if PostgreSQL is unavailable, or behind a PgBouncer that does not support prepared statements.
    pub async fn check_pool(&self) -> Result<(), StoreError> {
        // Boxed for the same reason as `open`.
        let check: BoxFuture<'_, _> = Box::pin(pooler::check(&self.pool, &self.records.database));
        check.await.map_err(open_error)
    }

    /// Returns the SQL that creates or upgrades the tables, for your migration tool. It is one statement, and can run repeatedly.
    ///
    /// After it has run, the store needs only `USAGE` on the schema `rpcnet`, `EXECUTE` on its functions, and `SELECT`, `INSERT`, `UPDATE`
    /// and `DELETE` on its tables.
    pub fn schema() -> String {
        SCHEMA.script(DEFAULT_SCHEMA)
    }

    /// Returns the SQL of [`schema`](Self::schema) for a [namespace](PostgresSettings::namespace).
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if the namespace is invalid.
    pub fn namespace_schema(namespace: &str) -> Result<String, StoreError> {
        Ok(SCHEMA.script(&schema_name(Some(namespace)).map_err(open_error)?))
    }

    /// Returns the SQL that creates or upgrades the further tables of methods with `#[rpc(durable)]`, for your migration tool. Run it
    /// after that of [`schema`](Self::schema), or of [`namespace_schema`](Self::namespace_schema) with the same `namespace`.
    ///
    /// A server with such a method runs it itself if a table is missing. Other servers only upgrade them, when an operator lists their requests.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if the namespace is invalid.
    pub fn durable_schema(namespace: Option<&str>) -> Result<String, StoreError> {
        Ok(Schema::script_of(&durable::PARTS, &schema_name(namespace).map_err(open_error)?))
    }

    /// Like [`commit`](Self::commit), but returns its errors in the type of the handler. The conversion from [`StepError`] that the
    /// steps of the handler need is enough, so the crate with that type need not depend on this one.
    ///
    /// # Errors
    ///
    /// Returns the `Err` in `result` after it was committed, or the [`CommitError`] as [`StepError::Failed`].
    pub async fn complete<T: Serialize, E: Serialize + From<StepError<CommitError>> + 'static>(
        &self,
        context: &Context,
        transaction: Transaction<'static, Postgres>,
        result: Result<T, E>,
    ) -> Result<T, E> {
        self.commit(context, transaction, result).await.map_err(StepError::Failed)?
    }

    /// Commits the transaction of a handler together with its result, and returns that result. Use the call as the last expression of
    /// the handler, so that `T` and `E` are the types of the method. An `Err` is committed like an `Ok`, unless a
    /// [step](Context::run_step) of the request has no value, or the handler is an undo.
    ///
    /// Either the data and the record both exist, and a repeat gets the result, or neither exists. So a method with
    /// `#[rpc(on_unknown = "rerun")]` changes its data exactly once within [`PostgresSettings::window`], even if servers crash or pause.
    /// This holds at each isolation level.
    ///
    /// If the connection breaks during the commit, the method reads from the record whether it succeeded. It tries this for one `lease`
    /// plus twice the `timeout`. After a commit, the caller gets this result, whatever the handler returns.
    ///
    /// # Errors
    ///
    /// See [`CommitError`]. A handler can return each of them with `?`.
    pub async fn commit<T: Serialize, E: Serialize + 'static>(
        &self,
        context: &Context,
        transaction: Transaction<'static, Postgres>,
        result: Result<T, E>,
    ) -> Result<Result<T, E>, CommitError> {
        let claimed = ClaimedRecord::from_context(context, self)?;
        let response = claimed.response_for(StoredResponse::from_result(result.as_ref())?)?;

        commit::commit(&self.records, &claimed, transaction, response).await?;
        Ok(result)
    }

    /// Rejects retries of calls that were first sent before now and have no record, unless their method has `on_unknown = "rerun"`.
    /// **Call this once after you have restored a dump or a snapshot.** The store itself detects a failover, and a recovery to a point
    /// in time, except with [`PostgresSettings::lossless`].
    ///
    /// # Errors
    ///
    /// Returns an error if PostgreSQL is unavailable.
    pub async fn mark_restored(&self) -> Result<(), StoreError> {
        self.records.database.call("mark_restored()").await?;
        Ok(())
    }

    async fn open_url(
        url: &str,
        mut settings: PostgresSettings,
        tls: TlsDefault,
    ) -> Result<Self, StoreError> {
        let mut url = StoreUrl::new(url);
        let namespace = url.take("namespace");
        let owner = url.take_owner().map_err(open_error)?;
        settings.apply_url(&mut url).map_err(open_error)?;

        let target = Target::from_url(url, tls).map_err(open_error)?;
        let namespace = namespace.as_deref().or(settings.namespace);
        Self::open(target, namespace, owner.as_deref().or(settings.owner), settings).await
    }

    /// Boxed, so that the future of the caller stays small, and its crate does not compile this one again.
    fn open<'a>(
        mut target: Target,
        namespace: Option<&'a str>,
        owner: Option<&'a str>,
        settings: PostgresSettings,
    ) -> BoxFuture<'a, Result<Self, StoreError>> {
        Box::pin(async move {
            settings.validate().map_err(open_error)?;
            let schema = schema_name(namespace).map_err(open_error)?;
            let pool = target.handler_pool(settings.connections, settings.timeout);

            let records = Arc::new(Records::open(target, schema, settings).await.map_err(open_error)?);
            tokio::spawn(clean_up_periodically(
                Arc::downgrade(&records),
                records.database.connections.clone(),
            ));
            Ok(Self { records, pool, stated_owner: owner.map(Arc::from) })
        })
    }
}

/// Ends when the store is dropped.
async fn clean_up_periodically(records: Weak<Records>, connections: Connections) {
    let mut fault = LastingFault::default();

    loop {
        // An overdue transaction can be a claim that was reported as not executed. A retry must not find it.
        let _ = tokio::time::timeout(CLEAN_UP_INTERVAL, connections.overdue_ended()).await;
        let Some(records) = records.upgrade() else { return };
        connections.renew_pool();

        let result = records.clean_up().await;
        let now = tokio::time::Instant::now().into_std();
        match result {
            Err(error) if let Some(seconds) = fault.handle_failure(now) => {
                tracing::warn!(%error, seconds, "cannot remove the expired records of keyed calls");
            }
            Ok(()) if let Some(seconds) = fault.handle_success(now) => {
                tracing::info!(seconds, "the expired records of keyed calls are removed again");
            }
            _ => {}
        }
    }
}

/// Names no part of the URL: a typing error can move the password into any of them.
fn open_error(cause: impl fmt::Display) -> StoreError {
    StoreError::Open { what: "in PostgreSQL".to_owned(), cause: cause.to_string() }
}

impl RecordStore for PostgresStore {
    fn secret(&self) -> [u8; 16] {
        self.records.secret.to_be_bytes()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        Box::pin(self.records.claim(claim))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        Box::pin(self.records.finish(record, fence, outcome))
    }

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        Box::pin(self.records.read(claim))
    }

    fn durable_requests(&self) -> Option<&dyn DurableStore> {
        Some(&*self.records)
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        Box::pin(self.records.renewals.renew(record, fence))
    }

    fn committed_outcome(&self, record: RecordId, fence: u64) -> StoreFuture<'_, Option<RequestOutcome>> {
        Box::pin(self.records.committed_outcome(record, fence))
    }

    fn missing_settings(&self) -> Vec<MissingSetting> {
        Vec::from_iter(self.records.unaccepted_losses.clone())
    }

    fn ownership(&self) -> Option<&dyn Ownership> {
        Some(self)
    }

    /// Returns a third of the lease, so that a renewal can fail before the lease expires.
    fn renew_interval(&self) -> Option<Duration> {
        Some(self.records.settings.lease / 3)
    }

    fn check_health(&self) -> StoreFuture<'_, ()> {
        Box::pin(async { Ok(self.records.check_health().await?) })
    }

    fn kind(&self) -> &'static str {
        "postgres"
    }

    fn may_have_former_records(&self) -> bool {
        false
    }
}

impl Ownership for PostgresStore {
    fn stated_owner(&self) -> Option<&str> {
        self.stated_owner.as_deref()
    }

    fn owner(&self) -> StoreFuture<'_, Option<String>> {
        Box::pin(async { Ok(ownership::read(&self.records.database, "owner").await?) })
    }

    fn last_cluster(&self) -> StoreFuture<'_, Option<String>> {
        Box::pin(async { Ok(ownership::read(&self.records.database, "cluster").await?) })
    }

    fn claim_owner<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, String> {
        let is_stated = self.stated_owner() == Some(cluster);
        Box::pin(async move { Ok(ownership::claim(&self.records.database, cluster, is_stated).await?) })
    }
}

impl fmt::Debug for PostgresStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresStore").field("settings", &self.records.settings).finish_non_exhaustive()
    }
}
