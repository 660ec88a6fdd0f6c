//! Access rules: which clients may call which methods. They are checked before the arguments are decoded.

use crate::{
    base::{Executed, Reason, Status, trace_state::TRACE_STATE},
    call::Context,
    transport::{Identity, IdentityPattern, InvalidIdentityPattern},
};

/// The access rules of a server.
#[derive(Debug, Clone, Default)]
pub(crate) struct AccessRules {
    rules: Vec<AccessRule>,
    pub(crate) anonymous_calls: AnonymousCalls,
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
pub(crate) struct AccessRule {
    methods: MethodPattern,
    callers: Vec<IdentityPattern>,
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
    pub(crate) fn new<'a>(
        methods: &str,
        callers: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, InvalidIdentityPattern> {
        let callers = callers.into_iter().map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { methods: MethodPattern::new(methods), callers })
    }

    pub(crate) fn matches(&self, method: &str) -> bool {
        self.methods.matches(method)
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
}

impl AccessRules {
    pub(crate) fn add(&mut self, rule: AccessRule) {
        self.rules.push(rule);
    }

    /// Returns the patterns of all rules.
    pub(crate) fn callers(&self) -> impl Iterator<Item = &IdentityPattern> {
        self.rules.iter().flat_map(|rule| &rule.callers)
    }

    /// Returns the clients that may call `method`: those of the most specific matching rules.
    ///
    /// **Returns `None` if no rule matches. Every client that can connect may then call the method.**
    pub(crate) fn allowed_callers(&self, method: &str) -> Option<Vec<IdentityPattern>> {
        let matching = || self.rules.iter().filter(|rule| rule.matches(method));
        let most_specific = matching().map(|rule| &rule.methods).max()?;
        let applied = matching().filter(|rule| rule.methods == *most_specific);
        Some(applied.flat_map(|rule| rule.callers.clone()).collect())
    }

    /// Returns whether the caller of the report `method` may read the texts of errors, which can contain the data of other callers.
    ///
    /// A rule for `*` is not enough: programs write it for their customers, without thinking of the reports.
    pub(crate) fn may_read_error_texts(&self, method: &str, call: &Context) -> bool {
        self.is_trusted(method, call, |methods| *methods != MethodPattern::All)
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

        self.rules.iter().any(|rule| specific(&rule.methods) && rule.matches(method))
            && self.allowed_callers(method).iter().flatten().any(|pattern| pattern.matches(caller))
    }
}

/// Returns an error unless `caller` matches one of the allowed patterns.
pub(super) fn check_access(
    allowed: &[IdentityPattern],
    caller: Option<&Identity>,
    method: &str,
) -> Result<(), Status> {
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
    allowed: &[IdentityPattern],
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

    let allowed: Vec<_> = allowed.iter().map(IdentityPattern::to_string).collect();
    tracing::warn!(
        method,
        caller = caller.map_or("anonymous", Identity::as_str),
        ?allowed,
        count,
        suppressed,
        "an access rule rejected a call; if this caller is legitimate, add its identity to the rule (`allow`)"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access_rules(rules: &[(&str, &[&str])]) -> AccessRules {
        let mut access = AccessRules::default();
        for (methods, callers) in rules {
            access.add(AccessRule::new(methods, callers.iter().copied()).expect("the patterns are valid"));
        }
        access
    }

    fn is_allowed(access: &AccessRules, method: &str, caller: &str) -> bool {
        let Some(allowed) = access.allowed_callers(method) else { return true };
        check_access(&allowed, Some(&Identity::new(caller)), method).is_ok()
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
    fn method_without_a_rule_is_open_and_a_rule_without_callers_closes_it() {
        let access = access_rules(&[("Payments/refund", &[])]);
        assert!(is_allowed(&access, "Payments/list", "a"));
        assert!(!is_allowed(&access, "Payments/refund", "a"));
    }

    #[test]
    fn client_without_an_identity_is_unauthenticated() {
        let allowed = ["*".parse().expect("the pattern is valid")];
        let error = check_access(&allowed, None, "Payments/refund").expect_err("the client has no identity");
        assert_eq!((error.reason(), error.executed()), (Reason::Unauthenticated, Executed::No));
    }
}
