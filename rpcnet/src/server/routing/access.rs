//! Access rules: which clients may call which methods. They are checked before the arguments are decoded.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::{Executed, MissingSetting, Reason, Sentence::NoMethods, Status, trace_state::TRACE_STATE},
    call::Context,
    schema::Schema,
    server::bind_error::BindError,
    telemetry::errors::is_protocol_method,
    transport::{Identity, IdentityPattern, InvalidIdentityPattern},
};

/// The methods of RpcNet with which a client finds the workers and their services.
const DISCOVERY_METHODS: [&str; 4] = ["rpcnet/feed", "rpcnet/members", Schema::METHOD, "RegistryFeed/follow"];

/// The maximum number of method names in an error message. The list is meant for finding a misspelled name.
const LISTED_NAMES_MAX: usize = 16;

/// The access rules of a server, or of a gateway.
#[derive(Debug, Clone, Default)]
pub struct AccessRules {
    rules: Vec<AccessRule>,
    /// How the rules treat a call that arrives without an identity.
    pub anonymous_calls: AnonymousCalls,
    /// Whether the server listens on the loopback interface without TLS.
    pub(crate) is_unsecured_loopback: bool,
}

/// The treatment of a call of a restricted method that arrives without an identity.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum AnonymousCalls {
    /// The call is rejected before the layers.
    #[default]
    Rejected,
    /// The rules apply to the identity that a layer sets. Without one, the call is rejected.
    RejectedAfterLayers,
    /// The rules apply to the identity that a layer sets. Without one, the call runs.
    Accepted,
}

/// A rule that allows some clients to call some methods.
#[derive(Debug, Clone)]
pub struct AccessRule {
    methods: MethodPattern,
    /// `None` for all clients, also those without an identity.
    callers: Option<Vec<IdentityPattern>>,
}

/// The clients that may call one method.
#[derive(Debug)]
pub(super) enum MethodAccess {
    Open,
    Restricted(Vec<IdentityPattern>, AnonymousCalls),
    /// The method has no rule, but other ones have.
    Closed,
}

/// The methods of a rule. The variants are ordered from the least to the most specific.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MethodPattern {
    All,
    /// The name of the service, including the slash at its end.
    Service(String),
    Method(String),
}

impl AccessRule {
    /// Parses a rule. `methods` is the name of a method, `Service/*` or `*`.
    pub fn new<'a>(
        methods: &str,
        callers: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, InvalidIdentityPattern> {
        let callers = callers.into_iter().map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { methods: MethodPattern::new(methods), callers: Some(callers) })
    }

    /// Returns a rule that opens `methods` to all clients.
    pub fn for_anyone(methods: &str) -> Self {
        Self { methods: MethodPattern::new(methods), callers: None }
    }
}

impl MethodPattern {
    pub(super) fn new(text: &str) -> Self {
        match text.strip_suffix('*') {
            Some("") => Self::All,
            Some(service) if service.ends_with('/') => Self::Service(service.to_owned()),
            _ => Self::Method(text.to_owned()),
        }
    }

    pub(super) fn matches(&self, method: &str) -> bool {
        match self {
            Self::All => true,
            Self::Service(service) => method.starts_with(service.as_str()),
            Self::Method(name) => method == name,
        }
    }

    fn shows_error_texts(&self) -> bool {
        *self != Self::All
    }
}

impl AccessRules {
    /// Adds the rule that was parsed from the pattern `methods`.
    ///
    /// # Errors
    ///
    /// Returns an error if the rule is invalid, or matches none of the `available` methods. A less specific rule could otherwise apply
    /// in place of a misspelled one.
    pub fn add(
        &mut self,
        methods: &str,
        rule: Result<AccessRule, InvalidIdentityPattern>,
        available: &BTreeSet<String>,
    ) -> Result<(), BindError> {
        let rule = rule.map_err(|cause| BindError::InvalidCaller { methods: methods.to_owned(), cause })?;

        if !available.iter().any(|method| rule.methods.matches(method)) {
            let available = list_names(available.iter().map(String::as_str));
            return Err(BindError::NoSuchMethod { methods: methods.to_owned(), available });
        }
        self.rules.push(rule);
        Ok(())
    }

    /// Returns the rules that `methods` lack: one for each service that has none at all, and one for each other method.
    pub fn missing_rules(&self, methods: &BTreeSet<String>) -> Vec<MissingSetting> {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for method in methods.iter().filter(|method| !is_protocol_method(method)) {
            let service = method.split_once('/').map(|(service, _)| service);
            services.entry(service).or_default().push(method);
        }

        let is_closed = |method: &&String| matches!(self.access(method, &[]), MethodAccess::Closed);
        let mut patterns = Vec::new();
        for (service, methods) in services {
            match service {
                Some(service) if methods.iter().all(is_closed) => patterns.push(format!("{service}/*")),
                _ => patterns.extend(methods.into_iter().filter(is_closed).cloned()),
            }
        }

        let reason = "other methods have access rules, so each one needs a rule: name its callers, or use `allow_anyone`";
        patterns.iter().map(|methods| MissingSetting::new(rule_line(methods), reason)).collect()
    }

    /// Returns an error unless `caller` may call a method that a gateway forwards. No layer can give it an identity later.
    pub fn check_forwarded(&self, method: &str, caller: Option<&Identity>) -> Result<(), Status> {
        self.access(method, &[]).check(method, caller, &[AnonymousCalls::Accepted])
    }

    /// Returns the patterns of all rules.
    pub(crate) fn callers(&self) -> impl Iterator<Item = &IdentityPattern> {
        self.rules.iter().flat_map(|rule| rule.callers.iter().flatten())
    }

    /// Returns the clients that may call `method`. `nodes` are the workers and gateways that the server trusts.
    pub(super) fn access(&self, method: &str, nodes: &[IdentityPattern]) -> MethodAccess {
        let applied = self.applied_rules(method);
        if !applied.is_empty() {
            return combine(applied, &[], self.anonymous_calls);
        }
        if self.rules.is_empty() {
            return MethodAccess::Open;
        }
        if !is_protocol_method(method) {
            return MethodAccess::Closed;
        }

        // Without TLS, the local workers and the command `rpcnet` have no identity.
        let anonymous_calls =
            if self.is_unsecured_loopback { AnonymousCalls::Accepted } else { self.anonymous_calls };

        // A client that may call a method must be able to find it. The reports are not meant for it.
        let inherited = if DISCOVERY_METHODS.contains(&method) { &self.rules[..] } else { &[] };
        combine(inherited, nodes, anonymous_calls)
    }

    /// Returns the most specific rules that match `method`.
    fn applied_rules(&self, method: &str) -> Vec<&AccessRule> {
        let matching = || self.rules.iter().filter(|rule| rule.methods.matches(method));
        let most_specific = matching().map(|rule| &rule.methods).max();

        matching().filter(|rule| Some(&rule.methods) == most_specific).collect()
    }

    /// Returns whether the caller of the report `method` may read the texts of errors, which can contain the data of other callers.
    ///
    /// A rule for `*` is not enough: programs write it for their customers, without thinking of the reports.
    pub(crate) fn may_read_error_texts(&self, method: &str, call: &Context) -> bool {
        self.is_trusted(method, call, MethodPattern::shows_error_texts)
    }

    /// Like [`may_read_error_texts`](Self::may_read_error_texts), for a client of the HTTP port.
    pub(crate) fn shows_error_texts_to(&self, method: &str, caller: &Identity) -> bool {
        self.lists_caller(method, caller, MethodPattern::shows_error_texts)
    }

    /// Returns whether a rule for exactly this method has its caller. A right that no wildcard gives cannot be given by mistake.
    pub(crate) fn names_caller(&self, method: &str, call: &Context) -> bool {
        self.is_trusted(method, call, |methods| matches!(methods, MethodPattern::Method(_)))
    }

    /// Returns whether a rule that is `specific` enough allows the caller. Without identities, only local programs are trusted.
    fn is_trusted(&self, method: &str, call: &Context, specific: fn(&MethodPattern) -> bool) -> bool {
        let Some(caller) = call.identity() else {
            // A layer can check a token in any metadata, without setting an identity.
            let is_own = |name: &str| name.starts_with("proxy-rpcnet-") || name == TRACE_STATE;
            return self.is_unsecured_loopback && call.metadata().iter().all(|(name, _)| is_own(name));
        };

        self.lists_caller(method, caller, specific)
    }

    fn lists_caller(&self, method: &str, caller: &Identity, specific: fn(&MethodPattern) -> bool) -> bool {
        let rules = self.applied_rules(method).into_iter().filter(|rule| specific(&rule.methods));
        rules.flat_map(|rule| rule.callers.iter().flatten()).any(|pattern| pattern.matches(caller))
    }
}

/// Returns the access for the callers of all `rules`, and for `nodes`.
fn combine<'a>(
    rules: impl IntoIterator<Item = &'a AccessRule>,
    nodes: &[IdentityPattern],
    anonymous_calls: AnonymousCalls,
) -> MethodAccess {
    let mut allowed = nodes.to_vec();
    for rule in rules {
        let Some(callers) = &rule.callers else { return MethodAccess::Open };
        allowed.extend_from_slice(callers);
    }
    MethodAccess::Restricted(allowed, anonymous_calls)
}

fn rule_line(methods: &str) -> String {
    format!(".allow({methods:?}, [\"CALLER\"])")
}

impl MethodAccess {
    /// Returns an error unless `caller` may call the method. An anonymous caller passes if its treatment is one of `passing`.
    pub(super) fn check(
        &self,
        method: &str,
        caller: Option<&Identity>,
        passing: &[AnonymousCalls],
    ) -> Result<(), Status> {
        match self {
            Self::Open => Ok(()),
            Self::Restricted(_, treatment) if caller.is_none() && passing.contains(treatment) => Ok(()),
            Self::Restricted(allowed, _) => check_caller(allowed, caller, method),
            Self::Closed => {
                let message = format!(
                    "{method} is closed, because only other methods have an access rule: add `{}` on the server",
                    rule_line(method)
                );
                Err(Status::new(Reason::PermissionDenied, Executed::No, message))
            }
        }
    }

    /// Returns the allowed identities, or `None` if a client needs none.
    pub(super) fn required_callers(&self) -> Option<&[IdentityPattern]> {
        match self {
            Self::Open | Self::Restricted(_, AnonymousCalls::Accepted) => None,
            Self::Restricted(allowed, _) => Some(allowed),
            Self::Closed => Some(&[]),
        }
    }
}

/// Returns an error unless `caller` matches one of the allowed patterns.
fn check_caller(allowed: &[IdentityPattern], caller: Option<&Identity>, method: &str) -> Result<(), Status> {
    let Some(caller) = caller else {
        let message = format!(
            "{method} is restricted, and the client has no identity: connect with TLS and a client certificate \
             (`TlsBuilder::certificate`)"
        );
        return Err(Status::new(Reason::Unauthenticated, Executed::No, message));
    };
    if allowed.iter().any(|pattern| pattern.matches(caller)) {
        return Ok(());
    }
    let message = format!(
        "{caller} may not call {method}: allow it on the server with `App::allow` or `ServerBuilder::allow`"
    );
    Err(Status::new(Reason::PermissionDenied, Executed::No, message))
}

/// Logs a rejected call, so that a wrong rule is visible at the server. `count` is the total of the method, for all callers.
pub(super) fn log_denied_call(
    access: &MethodAccess,
    caller: Option<&Identity>,
    method: &str,
    count: u64,
    suppressed: u64,
) {
    // `rpcnet why` and the live page ask each worker for these reports.
    if matches!(method, "rpcnet/status" | "rpcnet/client") {
        return tracing::info!(
            method,
            ?caller,
            count,
            suppressed,
            "an access rule rejected the request for a report"
        );
    }

    let allowed = match access {
        MethodAccess::Restricted(allowed, _) => {
            Vec::from_iter(allowed.iter().map(IdentityPattern::to_string))
        }
        MethodAccess::Open | MethodAccess::Closed => Vec::new(),
    };
    tracing::warn!(
        method,
        caller = caller.map_or("anonymous", Identity::as_str),
        ?allowed,
        count,
        suppressed,
        "an access rule rejected a call; if this caller is legitimate, add its identity to the rule (`allow`)"
    );
}

/// Formats the names of methods for error messages.
pub(super) fn list_names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    names.dedup();
    let more = names.len().saturating_sub(LISTED_NAMES_MAX);
    names.truncate(LISTED_NAMES_MAX);
    match (names.is_empty(), more) {
        (true, _) => NoMethods.to_string(),
        (false, 0) => names.join(", "),
        (false, more) => format!("{} and {more} more", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access_rules(rules: &[(&str, &[&str])]) -> AccessRules {
        let mut access = AccessRules::default();
        for (methods, callers) in rules {
            access
                .rules
                .push(AccessRule::new(methods, callers.iter().copied()).expect("the patterns are valid"));
        }
        access
    }

    fn is_allowed(access: &AccessRules, method: &str, caller: &str) -> bool {
        let nodes = ["worker".parse().expect("the pattern is valid")];
        access.access(method, &nodes).check(method, Some(&Identity::new(caller)), &[]).is_ok()
    }

    #[test]
    fn most_specific_rules_apply() {
        let access = access_rules(&[
            ("*", &["*"]),
            ("Payments/*", &["a", "b"]),
            ("Payments/refund", &["b"]),
            ("Payments/refund", &["c"]),
        ]);
        let allowed = |method| ["a", "b", "c", "d"].map(|caller| is_allowed(&access, method, caller));
        assert_eq!(allowed("Orders/list"), [true, true, true, true]);
        assert_eq!(allowed("Payments/charge"), [true, true, false, false]);
        assert_eq!(allowed("Payments/refund"), [false, true, true, false]);
        assert_eq!(allowed("PaymentsTest/charge"), [true, true, true, true]);
    }

    #[test]
    fn method_without_a_rule_is_open_only_if_no_method_has_one() {
        assert!(is_allowed(&access_rules(&[]), "Payments/list", "a"));

        let access = access_rules(&[("Payments/refund", &["a"])]);
        assert!(!is_allowed(&access, "Payments/list", "a"));
        assert!(!is_allowed(&access, "Payments/list", "worker"));
    }

    #[test]
    fn callers_can_find_the_workers_and_only_nodes_read_the_reports() {
        let access = access_rules(&[("Payments/*", &["shop"])]);
        let allowed = |method| ["guest", "shop", "worker"].map(|caller| is_allowed(&access, method, caller));

        for method in DISCOVERY_METHODS {
            assert_eq!(allowed(method), [false, true, true], "{method}");
        }
        for method in ["rpcnet/status", "rpcnet/client", "rpcnet/requests", "rpcnet/change_request"] {
            assert_eq!(allowed(method), [false, false, true], "{method}");
        }
    }

    #[test]
    fn a_rule_for_anyone_admits_anonymous_clients_only_to_its_methods() {
        let mut access = access_rules(&[("Catalog/edit", &["ops"])]);
        access.rules.push(AccessRule::for_anyone("Catalog/*"));

        let methods = ["Catalog/list", "rpcnet/feed", "Catalog/edit", "Orders/get", "rpcnet/status"];
        let allowed = methods.map(|method| access.check_forwarded(method, None).is_ok());
        assert_eq!(allowed, [true, true, false, false, false]);
    }

    #[test]
    fn missing_rules_name_a_whole_service_where_that_is_enough() {
        let methods = ["Bank/balance", "Bank/close", "Shop/buy", "Shop/list", "echo", "rpcnet/status"];
        let methods = BTreeSet::from(methods.map(str::to_owned));
        let lines = |rules| {
            Vec::from_iter(
                access_rules(rules).missing_rules(&methods).into_iter().map(|missing| missing.line),
            )
        };

        assert_eq!(lines(&[("Bank/balance", &[])]), ["echo", "Bank/close", "Shop/*"].map(rule_line));
        assert_eq!(lines(&[("rpcnet/*", &[])]), ["echo", "Bank/*", "Shop/*"].map(rule_line));
        assert!(lines(&[("*", &[])]).is_empty());
        assert!(lines(&[]).is_empty());
    }

    #[test]
    fn client_without_an_identity_is_unauthenticated() {
        let allowed = ["*".parse().expect("the pattern is valid")];
        let error = check_caller(&allowed, None, "Payments/refund").expect_err("the client has no identity");
        assert_eq!((error.reason(), error.executed()), (Reason::Unauthenticated, Executed::No));
    }
}
