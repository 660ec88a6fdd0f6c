//! Opens the store that `RPCNET_STORE` names.

use std::sync::Arc;

use rpcnet::{CacheLimits, ServerBuilder, store::RecordStore, workspace::StoreUrl};

use crate::error::StartError;

/// The store of `RPCNET_STORE` in its own type, for handlers that commit with it.
#[derive(Debug, Default)]
pub(crate) struct TypedStore {
    #[cfg(feature = "postgres")]
    pub(crate) postgres: Option<rpcnet_postgres::PostgresStore>,
}

/// Opens the store at `url`, and passes it to the server. No error contains the URL, which can have a password.
pub(crate) async fn add_store(
    server: ServerBuilder,
    url: &str,
    #[cfg_attr(
        not(feature = "postgres"),
        expect(unused_variables, reason = "only PostgreSQL has a default")
    )]
    is_secured: bool,
) -> Result<(ServerBuilder, TypedStore), StartError> {
    let (scheme, _) = url.split_once([':', '?']).unwrap_or((url, ""));
    let is_redis = scheme.starts_with("redis") || scheme.starts_with("valkey");

    if scheme == "memory"
        && url.split('?').next().is_some_and(|base| base.trim_end_matches([':', '/']) != scheme)
    {
        return Err(invalid("it has text after `memory:`; write settings as `memory?window=1h`"));
    }

    let server = match scheme {
        "memory" if url.contains('?') => Ok(server.cache_limits(split_limits(url)?.1)),
        "memory" => Ok(server),
        #[cfg(feature = "redis")]
        _ if is_redis => {
            let store = rpcnet::store::RedisStore::connect(url, Default::default()).await;
            Ok(server.store(store.map_err(StartError::Store)?))
        }
        #[cfg(not(feature = "redis"))]
        _ if is_redis => Err(missing_feature("redis")),
        #[cfg(feature = "postgres")]
        "postgres" | "postgresql" => {
            let store = match is_secured {
                true => rpcnet_postgres::PostgresStore::connect_secured(url, Default::default()).await,
                false => rpcnet_postgres::PostgresStore::connect(url, Default::default()).await,
            };
            let store = store.map_err(StartError::Store)?;
            return Ok((server.store(store.clone()), TypedStore { postgres: Some(store) }));
        }
        #[cfg(not(feature = "postgres"))]
        "postgres" | "postgresql" => Err(missing_feature("postgres")),
        #[cfg(feature = "redb")]
        "redb" => Ok(server.store(open_redb(url).await?)),
        #[cfg(not(feature = "redb"))]
        "redb" => Err(missing_feature("redb")),
        _ => Err(invalid(
            "unknown kind of store; use `redis://HOST`, `postgres://HOST/DATABASE`, `redb:PATH` or `memory`",
        )),
    };
    Ok((server?, TypedStore::default()))
}

/// Returns whether the server has got another store than `earlier`.
pub(crate) fn is_replaced(earlier: Option<Arc<dyn RecordStore>>, server: &ServerBuilder) -> bool {
    let Some(current) = server.configured_store() else { return earlier.is_some() };
    earlier.is_none_or(|earlier| !Arc::ptr_eq(&earlier, &current))
}

/// Returns whether `url` has set the limits `earlier` for records in memory, and the server has got other ones.
pub(crate) fn are_limits_replaced(url: &str, earlier: CacheLimits, server: &ServerBuilder) -> bool {
    let has_memory_settings = server.configured_store().is_none() && url.contains('?');
    has_memory_settings && earlier != server.configured_cache_limits()
}

/// Returns whether the store can have records of an earlier process that no other worker can read.
pub(crate) fn has_own_records(store: &dyn RecordStore) -> bool {
    store.renew_interval().is_none() && store.stats().is_none_or(|stats| stats.entries > 0)
}

/// Returns a URL without its parameters, and the limits that they set.
fn split_limits(url: &str) -> Result<(&str, CacheLimits), StartError> {
    let mut url = StoreUrl::new(url);
    let mut limits = CacheLimits::default();

    url.set_limits(&mut limits).map_err(|problem| invalid(&problem))?;
    url.reject_unknown_parameters(&[]).map_err(|problem| invalid(&problem))?;
    Ok((url.base(), limits))
}

#[cfg(feature = "redb")]
async fn open_redb(url: &str) -> Result<rpcnet::store::RedbStore, StartError> {
    let rest = url.strip_prefix("redb://").or_else(|| url.strip_prefix("redb:")).unwrap_or_default();
    // The name of an existing file can contain any character.
    let is_file = std::path::Path::new(rest).exists();
    let (path, limits) =
        if rest.contains('?') && !is_file { split_limits(rest)? } else { (rest, CacheLimits::default()) };

    let has_equals_sign = path.rsplit('/').next().is_some_and(|name| name.contains('='));
    if has_equals_sign && !std::path::Path::new(path).exists() {
        return Err(invalid("the name of a new file has `=`; write settings as `redb:PATH?window=1h`"));
    }

    let path = path.to_owned();
    if path.is_empty() {
        return Err(invalid("the path is missing; use for example `redb:/var/lib/orders/records.redb`"));
    }

    // After a crash, opening repairs the file.
    let open = move || rpcnet::store::RedbStore::open(path, limits);
    let store = tokio::task::spawn_blocking(open).await.expect("opening a store does not panic");
    store.map_err(StartError::Store)
}

#[cfg(not(all(feature = "postgres", feature = "redis", feature = "redb")))]
fn missing_feature(feature: &str) -> StartError {
    invalid(&format!(
        "this program was built without this store; enable the feature `{feature}` of `rpcnet-app`"
    ))
}

fn invalid(problem: &str) -> StartError {
    StartError::Variable { name: "RPCNET_STORE", problem: problem.to_owned() }
}
