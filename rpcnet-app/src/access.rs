//! The access rules of an app. They cover the methods of its server, and those that its HTTP port forwards.

use std::collections::BTreeSet;

use rpcnet::{
    BindError,
    workspace::{AccessRule, AccessRules, AnonymousCalls, MissingSetting},
};
use rpcnet_cluster::status::MEMBERS_METHOD;
use rpcnet_http::HttpServer;
use tracing::warn;

use crate::{error::StartError, worker::Worker};

/// The name of the registry feed in access rules.
pub(crate) const FEED_METHOD: &str = "rpcnet/feed";

/// The rules are applied last, because a rule can come before its service.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) rules: Vec<Rule>,
    allow_plaintext: bool,
    is_deployed: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(crate) methods: String,
    /// `None` for all clients.
    pub(crate) callers: Option<Vec<String>>,
}

impl Access {
    pub(crate) fn new(allow_plaintext: bool, is_deployed: bool) -> Self {
        Self { rules: Vec::new(), allow_plaintext, is_deployed }
    }

    /// Passes the rules to the server and to the HTTP port. Returns the rules and tokens that the app lacks.
    pub(crate) fn apply(
        &self,
        mut worker: Option<&mut Worker>,
        http: &HttpServer,
    ) -> Result<Vec<MissingSetting>, StartError> {
        let (mut methods, mut forwarding_rules) =
            (BTreeSet::from_iter(http.forwarded_methods()), AccessRules::default());

        if let Some(worker) = &mut worker {
            let (own_methods, rules) = worker.server.methods_and_rules();
            methods.extend(own_methods);
            // A node without gossip serves neither method, but the same program must run with and without it.
            methods.extend([FEED_METHOD, MEMBERS_METHOD].map(str::to_owned));

            self.add_rules(rules, &methods).map_err(StartError::Server)?;
            forwarding_rules.clone_from(rules);
        } else {
            self.add_rules(&mut forwarding_rules, &methods).map_err(StartError::Server)?;
        }

        if self.rules.iter().any(|rule| rule.callers.is_some()) {
            forwarding_rules.anonymous_calls = match &worker {
                Some(worker) => worker.set_anonymous_calls()?,
                None => self.anonymous_calls_of_gateway(http)?,
            };
        }
        if forwarding_rules.anonymous_calls == AnonymousCalls::Accepted {
            warn!(
                "the access rules are off for callers without an identity, so all programs on this host can call all \
                 methods unless a layer rejects them; set RPCNET_SECURITY"
            );
        }

        let mut missing = forwarding_rules.missing_rules(&methods);
        missing.extend(self.missing_call_token(worker.as_deref(), http));
        http.set_forwarding_rules(forwarding_rules);
        Ok(missing)
    }

    fn add_rules(&self, rules: &mut AccessRules, available: &BTreeSet<String>) -> Result<(), BindError> {
        self.rules.iter().try_for_each(|Rule { methods, callers }| {
            let rule = match callers {
                Some(callers) => AccessRule::new(methods, callers.iter().map(String::as_str)),
                None => Ok(AccessRule::for_anyone(methods)),
            };
            rules.add(methods, rule, available)
        })
    }

    /// In development, a gateway accepts the local programs as a worker does. A deployed one without identities would be ready, and
    /// reject each call.
    fn anonymous_calls_of_gateway(&self, http: &HttpServer) -> Result<AnonymousCalls, StartError> {
        if self.is_deployed && !http.identifies_callers() && !http.has_authenticated_service() {
            return Err(StartError::RulesWithoutTls);
        }

        let is_local = !self.is_deployed && http.local_addr().is_loopback();
        Ok(if is_local { AnonymousCalls::Accepted } else { AnonymousCalls::Rejected })
    }

    /// Finds a process whose calls can only come over HTTP, and whose port would reject them all. It would be ready, and replace
    /// working ones in a rollout.
    fn missing_call_token(&self, worker: Option<&Worker>, http: &HttpServer) -> Option<MissingSetting> {
        let has_only_http = worker.is_some_and(|worker| {
            worker.server.local_addr().is_loopback() && worker.server.has_own_methods()
        });
        if !(self.allow_plaintext && http.lacks_call_token() && (has_only_http || http.forwards_calls())) {
            return None;
        }

        Some(MissingSetting::new(
            "RPCNET_CALL_TOKEN=NAME:TOKEN",
            "the HTTP port has only the monitoring token, which calls no method. If clients have called with it, move it here under \
             the name `monitoring`, to which their records belong. For a port without calls, set `allow_calls([])` in `with_http`",
        ))
    }
}
