//! The settings without which a server does not start.
//!
//! A server is in *development* if it listens on the loopback interface or in memory, without TLS and `allow_plaintext`. Every other
//! server is *deployed*: it will be replaced, and other clusters can reach its database.

use std::sync::Arc;

use super::{bind_error::BindError, routing::router::Router, settings::ServerSettings};
use crate::{
    base::{MissingSetting, MissingSettings},
    descriptor::{Idempotency, ServiceDescriptor},
    idempotency::store::{RecordStore, StoreError},
};

/// Each of these would otherwise cost a further attempt to start.
const POSTGRES_IN_APP: &str = " Build with the feature `postgres` of `rpcnet-app`. With RPCNET_SECURITY, a remote database needs a valid \
    certificate: add `?sslrootcert=FILE` for a private authority, or `?sslmode=disable` if it has no TLS.";

/// A method that needs records.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyedMethod<'a> {
    pub(super) name: &'a str,
    pub(super) is_durable: bool,
}

impl<'a> KeyedMethod<'a> {
    /// Stands for the methods of a server that has not got its services yet.
    pub(super) const ANY: Self = Self { name: "each method with a request id", is_durable: false };

    pub(super) fn in_router(router: &'a Router) -> Option<Self> {
        let keyed = router.routes().filter(|route| route.idempotency == Idempotency::Keyed);
        Self::most_demanding(
            keyed.map(|route| Self { name: &route.name, is_durable: route.durable_method().is_some() }),
        )
    }

    pub(super) fn in_service(service: &'a ServiceDescriptor) -> Option<Self> {
        let keyed = service.methods.iter().filter(|method| method.idempotency == Idempotency::Keyed);
        Self::most_demanding(keyed.map(|method| Self { name: method.path, is_durable: method.durable }))
    }

    fn most_demanding(methods: impl Iterator<Item = Self>) -> Option<Self> {
        methods.min_by_key(|method| (!method.is_durable, method.name))
    }
}

/// Returns what a deployed server lacks for the records of `method`.
pub(super) fn missing_store(
    settings: &ServerSettings,
    method: Option<KeyedMethod<'_>>,
) -> Vec<MissingSetting> {
    let Some(method) = method else { return Vec::new() };
    if let Some(store) = &settings.store {
        return store.missing_settings();
    }
    if settings.cache.has_stated_window() && !method.is_durable {
        return Vec::new();
    }

    let (line, memory, preparation) = if settings.is_in_app {
        (
            "RPCNET_STORE=postgres://USER:PASSWORD@HOST/DATABASE",
            "RPCNET_STORE=memory?window=5min",
            POSTGRES_IN_APP,
        )
    } else {
        (".store(STORE) for `Server::builder()`", ".cache_limits(CacheLimits::with_window(WINDOW))", "")
    };

    let name = method.name;
    let reason = if method.is_durable {
        format!(
            "{name} is durable, and needs PostgreSQL. In memory, its open requests would end with this process.{preparation}"
        )
    } else {
        format!(
            "A store is needed for {name}: without one, a repeat after a deployment or a crash runs again.{preparation} Unless a method \
             is durable, Redis and redb work too, and so does `{memory}` if a repeat may run again."
        )
    };
    vec![MissingSetting::new(line, reason)]
}

/// Returns the line that a process lacks to use `store`, if that belongs to a cluster. Writes nothing.
///
/// `cluster` is `None` if the user has not named it. A deployed process then lacks that name, which the caller must report.
pub async fn missing_ownership(
    store: &dyn RecordStore,
    cluster: Option<&str>,
    is_deployed: bool,
) -> Result<Option<MissingSetting>, StoreError> {
    let Some(ownership) = store.ownership() else { return Ok(None) };
    let owner = ownership.owner().await?;

    Ok(match (owner, ownership.stated_owner(), cluster) {
        (Some(owner), Some(stated), _) => (stated != owner)
            .then(|| of_other_owner(&owner, &format!("the URL has `owner={}`", stated.escape_debug()))),
        // A copy of the variables of production gives a laptop the same name.
        (Some(owner), None, _) if !is_deployed => Some(of_deployed_owner(&owner)),
        (Some(owner), None, Some(cluster)) => {
            (cluster != owner).then(|| of_other_owner(&owner, &format!("this process is in {cluster:?}")))
        }
        (None, None, Some(cluster)) if is_deployed => {
            let last = ownership.last_cluster().await?;
            last.filter(|last| last != cluster).map(|last| of_last_cluster(&last, cluster))
        }
        _ => None,
    })
}

/// Makes the cluster of a deployed server the owner of its store, unless that has one. It is the last check, so that a start that fails
/// with a wrong name does not lock the right one out.
pub(super) async fn claim_store(
    store: Option<Arc<dyn RecordStore>>,
    cluster: Option<String>,
) -> Result<(), BindError> {
    let Some(ownership) = store.as_deref().and_then(RecordStore::ownership) else { return Ok(()) };
    let Some(name) = ownership.stated_owner().or(cluster.as_deref()) else { return Ok(()) };

    let owner = ownership.claim_owner(name).await.map_err(BindError::Store)?;
    let missing = (owner != name).then(|| of_other_owner(&owner, &format!("this process is in {name:?}")));
    Ok(MissingSettings::check(Vec::from_iter(missing))?)
}

fn of_other_owner(owner: &str, conflict: &str) -> MissingSetting {
    let reason = format!(
        "The store belongs to the cluster {owner:?}, and {conflict}. Each would get the responses of the other one. A new namespace or \
         database starts empty. If this process replaces a worker of {owner:?}, it needs that cluster name instead. To share the records \
         on purpose, add `owner={}`. The page \"Stores\" of the book shows how to change a wrong owner.",
        owner.escape_debug()
    );
    MissingSetting::new("namespace=NAME in the URL of the store", reason)
}

fn of_deployed_owner(owner: &str) -> MissingSetting {
    let reason = format!(
        "The store belongs to the deployed cluster {owner:?}, and this process is in development: it has no TLS, tokens or open port. It \
         would continue the requests of that cluster. Only if it is one of its workers, add `owner={}` to the URL. A new namespace or \
         database starts empty.",
        owner.escape_debug()
    );
    MissingSetting::new("another database or namespace, or owner=NAME for a worker of its cluster", reason)
}

/// The last cluster that has opened a store can be a visitor. A new namespace would then take the records away from their real owner.
fn of_last_cluster(last: &str, cluster: &str) -> MissingSetting {
    let reason = format!(
        "The store has no owner yet, and a worker of the cluster {last:?} has opened it last. If this process replaces one of those \
         workers, it needs that cluster name. A new cluster needs its own `namespace`. Only if the running workers of {cluster:?} use these \
         records, add `owner={}` to the URL for one start.",
        cluster.escape_debug()
    );
    MissingSetting::new("the name of the running cluster, a namespace, or the owner of the store", reason)
}

/// Returns the lines that a server needs even in development.
pub(super) fn missing_in_development(settings: &ServerSettings, router: &Router) -> Vec<MissingSetting> {
    let mut missing = router.access_rules.missing_rules(&router.method_names());
    missing.extend_from_slice(&settings.missing_for_layers);
    missing
}

/// Returns all lines that a server without an app lacks.
pub(super) async fn missing_settings(
    settings: &ServerSettings,
    router: &Router,
) -> Result<Vec<MissingSetting>, StoreError> {
    let mut missing = missing_in_development(settings, router);
    if settings.is_deployed {
        missing.extend(missing_store(settings, KeyedMethod::in_router(router)));
    }

    let Some(store) = settings.store.as_deref() else { return Ok(missing) };
    let cluster = settings.cluster_name.as_deref();

    let needs_name = store.ownership().is_some_and(|ownership| ownership.stated_owner().is_none());
    if settings.is_deployed && needs_name && cluster.is_none() {
        missing.push(missing_cluster_name(".cluster_name(NAME) for `Server::builder()`"));
    }

    missing.extend(missing_ownership(store, cluster, settings.is_deployed).await?);
    Ok(missing)
}

/// Returns the entry for a deployed process without the name of its cluster. `line` sets the name.
pub fn missing_cluster_name(line: &str) -> MissingSetting {
    MissingSetting::new(
        line,
        "Give all processes of this cluster one name that no other cluster has, such as `shop-production`. It keeps their calls and their \
         records apart from those of staging. A cluster that already runs without a name is called `rpcnet`, and must keep that name.",
    )
}
