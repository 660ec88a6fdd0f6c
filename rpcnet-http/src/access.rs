//! Decides which clients can use the paths other than the health checks.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::http::{HeaderMap, header, uri::Authority};
use data_encoding::BASE64;
use rpcnet::{
    Executed, Identity, Metadata, Reason, Status,
    transport::{IdentityPattern, Peer},
    workspace::BearerTokens,
};
use tokio::time::Instant;

/// The peer of a request whose application does not report the client's address.
pub(crate) const UNKNOWN_PEER: Peer = Peer::Socket(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0));

/// The settings that [`HttpServerBuilder`](crate::HttpServerBuilder) describes.
#[derive(Debug, Default)]
pub(crate) struct AccessPolicy {
    /// The tokens for calls.
    pub(crate) tokens: Option<BearerTokens>,
    /// The tokens that only monitor, even if they are among `tokens` too.
    pub(crate) monitoring_tokens: Option<BearerTokens>,
    pub(crate) has_tls: bool,
    pub(crate) allow_anonymous: bool,
    pub(crate) callers: Option<Vec<IdentityPattern>>,
    /// The clients that may also read the metrics and the page.
    pub(crate) monitors: Option<Vec<IdentityPattern>>,
    /// Whether calls are forwarded on behalf of their clients.
    pub(crate) forwards_identities: bool,
}

/// The kinds of requests that a client may send.
#[derive(Debug, Clone, Copy)]
enum Rights {
    MonitoringToken,
    Client { may_call: bool, may_monitor: bool },
}

/// An accepted client.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) peer: Peer,
    pub(crate) identity: Option<Identity>,
    rights: Rights,
    /// Whether the header `Authorization` contains a token of this port.
    pub(crate) has_token: bool,
    /// See [`Source::arrived_at`](crate::source::Source::arrived_at).
    pub(crate) arrived_at: Option<Instant>,
    /// Whether the client was accepted only because it seems to be on this host, as each client behind a local proxy does.
    pub(crate) is_unverified: bool,
    /// Whether the request has come through an application that mounts the paths.
    pub(crate) is_mounted: bool,
}

/// The name under which a client shares limits and queues with other clients: its identity, or without one its IP address.
pub(crate) type Origin = (Option<Identity>, Option<IpAddr>);

impl Caller {
    pub(crate) fn origin(&self) -> Origin {
        let address = self.peer.socket_addr().filter(|_| self.identity.is_none());
        (self.identity.clone(), address.map(|address| address.ip()))
    }

    /// Checks that the client may call methods. The access rules of a method apply too.
    pub(crate) fn check_calls(&self) -> Result<(), Status> {
        let message = match self.rights {
            Rights::Client { may_call: true, .. } => return Ok(()),
            Rights::Client { .. } => format!(
                "this client may not call methods: its identity ({}) is not in `HttpServerBuilder::allow_calls`",
                self.name()
            ),
            Rights::MonitoringToken => "this client may not call methods: the monitoring token only monitors; send a token of \
                                        RPCNET_CALL_TOKEN or `HttpServerBuilder::bearer_tokens`, or a client certificate"
                .to_owned(),
        };
        Err(Status::new(Reason::PermissionDenied, Executed::No, message))
    }

    pub(crate) fn may_monitor(&self) -> bool {
        matches!(self.rights, Rights::MonitoringToken | Rights::Client { may_monitor: true, .. })
    }

    /// Checks that the client may read the metrics, the page and the list of nodes.
    pub(crate) fn check_monitoring(&self) -> Result<(), Status> {
        if self.may_monitor() {
            return Ok(());
        }

        let message = format!(
            "this client may not monitor: send the token of RPCNET_MONITORING_TOKEN or `HttpServerBuilder::monitoring_token`, or \
             add its identity ({}) to `HttpServerBuilder::allow_monitoring`",
            self.name()
        );
        Err(Status::new(Reason::PermissionDenied, Executed::No, message))
    }

    fn name(&self) -> &str {
        self.identity.as_ref().map_or("none", Identity::as_str)
    }

    /// Returns the identity on whose behalf a call is forwarded. Without one, the call would have the permissions of this node.
    pub(crate) fn forwarded_identity(&self) -> Result<&Identity, Status> {
        self.identity.as_ref().ok_or_else(|| {
            let message = "anonymous call rejected: this node forwards calls on behalf of their clients \
                           (`HttpServerBuilder::forward_identities`); send a token or a client certificate";
            Status::new(Reason::Unauthenticated, Executed::No, message)
        })
    }

    /// Checks that the client may call a server that rejects RPC clients without credentials.
    pub(crate) fn check_secured_call(&self) -> Result<(), Status> {
        if !self.is_unverified {
            return Ok(());
        }

        let message = "anonymous call rejected: the server requires client certificates; set `bearer_tokens` or `tls` of \
                       `HttpServerBuilder` to authenticate HTTP clients, or `allow_anonymous` to open the methods";
        Err(Status::new(Reason::PermissionDenied, Executed::No, message))
    }
}

impl AccessPolicy {
    /// Returns whether only clients on this host are accepted, because no other way of access is configured.
    pub(crate) fn is_local_only(&self) -> bool {
        !self.has_tokens() && !self.has_tls && !self.allow_anonymous
    }

    pub(crate) fn has_tokens(&self) -> bool {
        self.tokens.is_some() || self.monitoring_tokens.is_some()
    }

    /// Returns whether the port can give an identity to a client that calls methods.
    pub(crate) fn identifies_callers(&self) -> bool {
        self.has_tls || self.tokens.as_ref().is_some_and(|tokens| tokens.callers().next().is_some())
    }

    /// Returns whether the monitoring token is the only way in, although the program has not turned calls off.
    pub(crate) fn lacks_call_token(&self) -> bool {
        let accepts_callers = self.identifies_callers() || self.allow_anonymous;
        self.monitoring_tokens.is_some()
            && !accepts_callers
            && !self.callers.as_ref().is_some_and(Vec::is_empty)
    }

    /// Accepts or rejects a request. `certificate` is the identity in the client's certificate.
    pub(crate) fn authenticate(
        &self,
        peer: Peer,
        certificate: Option<&Identity>,
        headers: &HeaderMap,
    ) -> Result<Caller, Status> {
        let reject = |reason, message| Err(Status::new(reason, Executed::No, message));
        let by_token = token(headers).filter(|_| self.has_tokens()).map(|token| self.token_owner(&token));
        if matches!(by_token, Some(None)) {
            return reject(
                Reason::Unauthenticated,
                "the token in the header `Authorization` is not accepted",
            );
        }
        let (identity, rights) = match by_token.flatten() {
            Some((identity, rights)) => (Some(identity), rights),
            None => (certificate, self.rights(certificate)),
        };

        if self.is_local_only() {
            if peer == UNKNOWN_PEER {
                let message = "the address of the client is unknown; serve the application with \
                               `into_make_service_with_connect_info::<SocketAddr>()` to accept clients on this host, or set \
                               `bearer_tokens` or `allow_anonymous` of `HttpServerBuilder`";
                return reject(Reason::PermissionDenied, message);
            }
            if !is_local(peer, headers) {
                let message = "only clients on this host can use this path, through `localhost` or an IP address and without a \
                               proxy; to accept others, set `bearer_tokens`, `tls` or `allow_anonymous` of `HttpServerBuilder`";
                return reject(Reason::PermissionDenied, message);
            }
        } else if identity.is_none() && !self.allow_anonymous {
            let message = if self.has_tokens() {
                "this path requires the header `Authorization: Bearer <token>`"
            } else {
                "this path requires a client certificate with a URI or DNS name"
            };
            return reject(Reason::Unauthenticated, message);
        }

        Ok(Caller {
            peer,
            identity: identity.cloned(),
            rights,
            has_token: by_token.is_some(),
            arrived_at: None,
            is_unverified: self.is_local_only(),
            is_mounted: false,
        })
    }

    /// Accepts a request with the identity that the application has authenticated.
    pub(crate) fn accept_authenticated(
        &self,
        peer: Peer,
        identity: Option<&Identity>,
    ) -> Result<Caller, Status> {
        let Some(identity) = identity else {
            let message = "the application has not authenticated this request; its layer must insert an `rpcnet::Identity` \
                           into the extensions";
            return Err(Status::new(Reason::Unauthenticated, Executed::No, message));
        };

        Ok(Caller {
            peer,
            identity: Some(identity.clone()),
            rights: self.rights(Some(identity)),
            has_token: false,
            arrived_at: None,
            is_unverified: false,
            is_mounted: false,
        })
    }

    /// Returns the caller whose token is in a call that another worker has routed here, if it may call methods.
    pub(crate) fn routed_caller(&self, metadata: &Metadata) -> Option<Identity> {
        let token = parse_token(metadata.get(header::AUTHORIZATION.as_str())?)?;
        let (identity, rights) = self.token_owner(&token)?;

        matches!(rights, Rights::Client { may_call: true, .. }).then(|| identity.clone())
    }

    fn token_owner(&self, token: &str) -> Option<(&Identity, Rights)> {
        if let Some(identity) = self.monitoring_tokens.as_ref().and_then(|tokens| tokens.caller(token)) {
            return Some((identity, Rights::MonitoringToken));
        }

        let identity = self.tokens.as_ref()?.caller(token)?;
        Some((identity, self.rights(Some(identity))))
    }

    fn rights(&self, identity: Option<&Identity>) -> Rights {
        let is_in = |patterns: &Vec<IdentityPattern>| {
            identity.is_some_and(|identity| patterns.iter().any(|pattern| pattern.matches(identity)))
        };

        // The user of an application that mounts the paths has an identity, and can be anywhere.
        let is_local_program = self.is_local_only() && identity.is_none();
        Rights::Client {
            may_call: self.callers.as_ref().is_none_or(is_in),
            may_monitor: self.monitors.as_ref().map_or(is_local_program, is_in),
        }
    }
}

fn token(headers: &HeaderMap) -> Option<String> {
    parse_token(headers.get(header::AUTHORIZATION)?.to_str().ok()?)
}

/// Returns the bearer token, or the password that a browser sends (RFC 7617).
fn parse_token(authorization: &str) -> Option<String> {
    let (scheme, credentials) = authorization.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("Basic") {
        let user_and_password = String::from_utf8(BASE64.decode(credentials.trim().as_bytes()).ok()?).ok()?;
        return Some(user_and_password.split_once(':')?.1.to_owned());
    }
    scheme.eq_ignore_ascii_case("Bearer").then(|| credentials.trim().to_owned())
}

/// Returns whether a request comes from a program on this host. A web site can reach the loopback interface through a browser if
/// its name resolves to it (DNS rebinding), so names other than `localhost` are rejected. So are requests with proxy headers.
fn is_local(peer: Peer, headers: &HeaderMap) -> bool {
    let authority = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let is_local_name = |host: &str| {
        host.eq_ignore_ascii_case("localhost") || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    };
    let is_from_proxy =
        |name: &str| matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-");
    peer.socket_addr().is_some_and(|address| address.ip().is_loopback())
        && authority.is_some_and(|authority| is_local_name(authority.host()))
        && !headers.keys().any(|name| is_from_proxy(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may_call(policy: &AccessPolicy, peer: &str, host: &str) -> Result<bool, Reason> {
        let headers = HeaderMap::from_iter([(header::HOST, host.parse().unwrap())]);
        let caller = policy.authenticate(Peer::Socket(peer.parse().unwrap()), None, &headers);
        caller.map(|caller| caller.check_calls().is_ok()).map_err(|status| status.reason())
    }

    #[test]
    fn accepts_only_local_clients_by_default() {
        let policy = AccessPolicy::default();
        assert_eq!(may_call(&policy, "127.0.0.1:1", "localhost:9090"), Ok(true));
        assert_eq!(may_call(&policy, "[::1]:1", "[::1]:9090"), Ok(true));
        assert_eq!(may_call(&policy, "192.0.2.1:1", "localhost"), Err(Reason::PermissionDenied));
        assert_eq!(may_call(&policy, "127.0.0.1:1", "attacker.example"), Err(Reason::PermissionDenied));
    }

    #[test]
    fn anonymous_clients_need_a_setting_and_match_no_pattern() {
        let policy = AccessPolicy {
            has_tls: true,
            callers: Some(vec!["*".parse().unwrap()]),
            ..AccessPolicy::default()
        };
        assert_eq!(may_call(&policy, "127.0.0.1:1", "localhost"), Err(Reason::Unauthenticated));
        assert_eq!(
            may_call(&AccessPolicy { allow_anonymous: true, ..policy }, "192.0.2.1:1", "shop.example"),
            Ok(false)
        );
    }
}
