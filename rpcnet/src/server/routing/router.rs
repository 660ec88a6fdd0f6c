//! The methods of a server, by their ids.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock, OnceLock, atomic::Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    access::{self, AccessRule, AccessRules, MethodPattern},
    handler::{Handler, untyped_handler},
    route::Route,
    service::{Routes, Service},
};
use crate::{
    base::{Executed, MethodId, Reason, Sentence::CallableMethods, Status},
    call::MethodName,
    descriptor::{Fact, ServiceDescriptor},
    schema::{Schema, ServiceLayout, route_keys::warn_about_route_keys},
    server::bind_error::{BindError, DuplicateMethod},
    telemetry::errors::MethodErrors,
    transport::{Identity, IdentityPattern, InvalidIdentityPattern},
    wire::MethodVersions,
};

/// The methods and access rules of a server.
#[derive(Debug, Default)]
pub(crate) struct Router {
    methods: BTreeMap<MethodId, Arc<Route>>,
    pub(crate) access_rules: AccessRules,
    pub(crate) unknown_method_errors: Arc<MethodErrors>,
    /// The name of this server in its cluster.
    pub(crate) worker: Option<String>,
    /// Shared with handles and with the method that returns the schema, because services can be added after their creation.
    pub(crate) services: Arc<Mutex<Vec<ServiceLayout>>>,
    /// Set when the server starts to serve, for its handles.
    pub(crate) method_callers: Arc<OnceLock<MethodCallers>>,
}

/// The clients that may call each method, by its name. `None` means that it is open to clients without an identity.
pub(crate) type MethodCallers = BTreeMap<String, Option<Vec<IdentityPattern>>>;

impl Router {
    /// Adds a typed service. If one of its methods is rejected, none is added.
    pub(crate) fn add_service(&mut self, service: impl Service) -> Result<(), DuplicateMethod> {
        self.add_routes(service.descriptor(), service.routes())
    }

    fn add_routes(
        &mut self,
        descriptor: &'static ServiceDescriptor,
        routes: Routes,
    ) -> Result<(), DuplicateMethod> {
        let routes: Vec<_> = routes.methods.into_iter().map(Route::typed).collect();
        for (ids, route) in &routes {
            ids.iter().try_for_each(|id| self.check_unique(*id, &route.name))?;
        }

        let layout = (descriptor, routes.iter().filter_map(|(_, route)| route.method).collect());
        warn_about_route_keys(&layout);
        self.services.lock().push(layout);
        routes.into_iter().try_for_each(|(ids, route)| self.add(&ids, route))
    }

    /// Adds a service with one method as a method of RpcNet. Access rules and metrics see `name`, and the schema omits it.
    pub(crate) fn add_built_in(
        &mut self,
        name: &'static str,
        name_in_layers: &'static str,
        service: impl Service,
    ) -> Result<(), DuplicateMethod> {
        service.routes().methods.into_iter().map(Route::typed).try_for_each(|(ids, mut route)| {
            let new = Arc::get_mut(&mut route).expect("the route is new");
            (new.name, new.name_in_layers) = (MethodName::Static(name), Some(name_in_layers));
            new.errors = Arc::new(MethodErrors::new(new.name.clone()));
            self.add(&ids, route)
        })
    }

    pub(crate) fn add_untyped(
        &mut self,
        name: &str,
        handler: Arc<dyn Handler>,
    ) -> Result<(), DuplicateMethod> {
        let route = Route::untyped(MethodName::Owned(name.into()), MethodId::from_name(name), handler);
        self.add(&[route.id], Arc::new(route))
    }

    /// Adds the method that returns the schema. The first call creates the schema.
    pub(crate) fn add_schema_method(&mut self) -> Result<(), DuplicateMethod> {
        let [traced, detailed] = [Schema::to_json, Schema::to_detailed_json].map(|write| {
            let services = Arc::clone(&self.services);
            LazyLock::new(move || {
                let schema = Schema::from_layouts(&services.lock());
                Bytes::from(write(&schema))
            })
        });

        let detailed = Arc::new(detailed);
        let handler = untyped_handler(move |request: Bytes| {
            // The details need further sample values, for which a `Deserialize` can panic.
            let is_detailed = request == Schema::DETAILED_REQUEST && cfg!(panic = "unwind");
            let (traced, detailed) = (traced.clone(), Arc::clone(&detailed));
            async move {
                Ok(if is_detailed {
                    tokio::task::spawn_blocking(move || Bytes::clone(&detailed)).await?
                } else {
                    traced
                })
            }
        });
        self.add_untyped(Schema::METHOD, handler)
    }

    /// Returns the services that the names of the methods contain.
    pub(crate) fn service_names(&self) -> BTreeSet<String> {
        self.methods.values().filter_map(|route| service_of(&route.name)).map(str::to_owned).collect()
    }

    /// Returns whether the server has a method of the program, besides those of RpcNet.
    pub(crate) fn has_own_methods(&self) -> bool {
        self.methods.values().any(|route| !route.name.starts_with("rpcnet/"))
    }

    /// Returns the versions of the typed methods, under their names and aliases, and the facts that identify their services.
    pub(crate) fn method_versions(&self) -> MethodVersions {
        let versions = self.methods.iter().filter_map(|(id, route)| Some((*id, route.method?.fingerprint)));

        let mut facts = Vec::from_iter(self.service_names().iter().map(|service| Fact::served(service)));
        facts.push(Fact::lists_services());
        MethodVersions::new(versions.chain(facts.into_iter().map(Fact::into_version)))
    }

    fn add(&mut self, ids: &[MethodId], route: Arc<Route>) -> Result<(), DuplicateMethod> {
        for id in ids {
            self.check_unique(*id, &route.name)?;
            self.methods.insert(*id, Arc::clone(&route));
        }
        Ok(())
    }

    /// See [`AccessRules::add`].
    pub(crate) fn allow(
        &mut self,
        methods: &str,
        rule: Result<AccessRule, InvalidIdentityPattern>,
    ) -> Result<(), BindError> {
        self.access_rules.add(methods, rule, &self.method_names())
    }

    pub(crate) fn method_names(&self) -> BTreeSet<String> {
        self.methods.values().map(|route| route.name.to_string()).collect()
    }

    pub(crate) fn access_rules(&self) -> &AccessRules {
        &self.access_rules
    }

    /// Determines the allowed callers of each method. Rules that are added later have no effect. The clients in `on_behalf` can
    /// reach each method in the name of another one. `nodes` are the workers and gateways that the server trusts.
    pub(crate) fn resolve_access_rules(&self, on_behalf: &[IdentityPattern], nodes: &[IdentityPattern]) {
        let callers = self.methods.values().map(|route| {
            let access = route.access.get_or_init(|| self.access_rules.access(&route.name, nodes));
            (route.name.to_string(), access.required_callers().map(|allowed| [allowed, on_behalf].concat()))
        });

        let callers = callers.collect();
        self.method_callers.get_or_init(|| callers);
    }

    pub(crate) fn pass_worker_to_routes(&self) {
        let Some(worker) = &self.worker else { return };
        self.errors().for_each(|errors| _ = errors.worker.set(worker.clone()));
    }

    fn check_unique(&self, id: MethodId, name: &str) -> Result<(), DuplicateMethod> {
        match self.methods.get(&id) {
            Some(route) => Err(DuplicateMethod { first: route.name.to_string(), second: name.to_owned() }),
            None => Ok(()),
        }
    }

    /// Returns each method once for each of its ids.
    pub(crate) fn routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.methods.values()
    }

    /// Returns the errors of each method and verb, once for each of its ids.
    pub(crate) fn errors(&self) -> impl Iterator<Item = &Arc<MethodErrors>> {
        self.methods.iter().map(|(id, route)| route.errors_of(*id))
    }

    /// See [`MethodErrors::log_last_counts`].
    pub(crate) fn log_last_counts(&self, has_stopped: bool) {
        for errors in self.errors() {
            errors.log_last_counts(has_stopped);
        }
    }

    /// Returns the methods of the program. Those of RpcNet never have a limit.
    pub(super) fn own_routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.routes().filter(|route| !route.is_built_in())
    }

    /// Returns each durable method once.
    pub(crate) fn durable_routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        let routes = self.methods.iter().filter(|(id, route)| **id == route.id).map(|(_, route)| route);
        routes.filter(|route| route.durable_method().is_some())
    }

    /// Returns whether a method of the program matches `pattern`.
    pub(super) fn has_match(&self, pattern: &MethodPattern) -> bool {
        self.own_routes().any(|route| pattern.matches(&route.name))
    }

    /// Returns the number of open response streams.
    pub(crate) fn open_streams(&self) -> usize {
        // A method with aliases has several entries.
        let routes = self.methods.iter().filter(|(id, route)| **id == route.id);
        routes.map(|(_, route)| route.open_streams.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn find(&self, id: MethodId) -> Option<&Arc<Route>> {
        self.methods.get(&id)
    }

    /// Returns the error for a call to an unknown method. It lists the methods that `caller` may call, but not if the server has
    /// layers: they can reject calls of this client.
    pub(crate) fn unknown_method_error(
        &self,
        id: MethodId,
        caller: Option<&Identity>,
        has_layers: bool,
    ) -> Status {
        let hint = if has_layers {
            "check the name, and that the server serves this trait".to_owned()
        } else {
            let callable = self.methods.values().filter(|route| route.check_access(caller).is_ok());
            format!("{CallableMethods} {}", list_names(callable))
        };
        let message = format!("the server has no method with id {id}; {hint}");
        Status::new(Reason::UnknownMethod, Executed::No, message)
    }
}

/// Returns the service in the name of a method, such as `Orders` for `Orders/place`. `None` for a name without a service, and for
/// the methods of RpcNet itself.
pub fn service_of(method_name: &str) -> Option<&str> {
    let (service, _) = method_name.split_once('/')?;
    Some(service).filter(|service| !matches!(*service, "" | "rpcnet"))
}

/// Formats the names of methods for error messages.
pub(super) fn list_names<'a>(routes: impl Iterator<Item = &'a Arc<Route>>) -> String {
    access::list_names(routes.map(|route| &*route.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_unknown_method_lists_only_methods_that_the_caller_may_call() {
        let mut router = Router::default();
        for name in ["audit", "list", "refund"] {
            router.add_untyped(name, untyped_handler(|bytes| async move { Ok(bytes) })).expect("a new name");
        }
        for (method, callers) in [("audit", &[][..]), ("refund", &["billing"])] {
            router.allow(method, AccessRule::new(method, callers.iter().copied())).expect("a valid rule");
        }
        router.allow("list", Ok(AccessRule::for_anyone("list"))).expect("a valid rule");
        router.resolve_access_rules(&[], &[]);
        let error = |caller: Option<&str>, has_layers| {
            let caller = caller.map(Identity::new);
            let id = MethodId::from_name("lits");
            router.unknown_method_error(id, caller.as_ref(), has_layers).message().to_owned()
        };
        assert!(error(None, false).ends_with("this client can call list"));
        assert!(error(Some("billing"), false).ends_with("this client can call list, refund"));
        // A layer could reject this client for all methods.
        assert!(!error(Some("billing"), true).contains("list"));
    }
}
