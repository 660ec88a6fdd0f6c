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
    pub(crate) tokens: Option<BearerTokens>,
    pub(crate) has_tls: bool,
    pub(crate) allow_anonymous: bool,
    pub(crate) callers: Option<Vec<IdentityPattern>>,
    /// The clients that may read the metrics and the page, or `None` for all.
    pub(crate) monitors: Option<Vec<IdentityPattern>>,
    /// The name of a token that counts as one of the `monitors`.
    pub(crate) monitoring_token: Option<&'static str>,
    /// Whether calls are forwarded on behalf of their clients.
    pub(crate) forwards_identities: bool,
    /// The name of a token that allows no calls.
    pub(crate) read_only_token: Option<&'static str>,
}

/// The data about the process and its cluster that a client can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Insight {
    None,
    /// The metrics and the page, without the texts of errors. They can contain the data of other clients.
    WithoutErrorTexts,
    Full,
}

/// An accepted client.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) peer: Peer,
    pub(crate) identity: Option<Identity>,
    pub(crate) may_call: bool,
    pub(crate) insight: Insight,
    /// Whether the header `Authorization` contains a token of this port.
    pub(crate) has_token: bool,
    /// See [`Source::arrived_at`](crate::source::Source::arrived_at).
    pub(crate) arrived_at: Option<Instant>,
    /// Whether the client was accepted only because it seems to be on this host, as each client behind a local proxy does.
    pub(crate) is_unverified: bool,
}

/// The name under which a client shares limits and queues with other clients: its identity, or without one its IP address.
pub(crate) type Origin = (Option<Identity>, Option<IpAddr>);

impl Caller {
    pub(crate) fn origin(&self) -> Origin {
        let address = self.peer.socket_addr().filter(|_| self.identity.is_none());
        (self.identity.clone(), address.map(|address| address.ip()))
    }

    /// Checks that the client may read the metrics, the page and the reports of nodes.
    pub(crate) fn check_insight(&self, needed: Insight) -> Result<(), Status> {
        if self.insight >= needed {
            return Ok(());
        }

        let identity = self.identity.as_ref().map_or("none", Identity::as_str);
        let message = format!(
            "this client may not monitor: its identity ({identity}) is not in `HttpServerBuilder::allow_monitoring`"
        );
        Err(Status::new(Reason::PermissionDenied, Executed::No, message))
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
        self.reject_if_unverified(
            "anonymous call rejected: the server requires client certificates; set `bearer_tokens` or `tls` of \
             `HttpServerBuilder` to authenticate HTTP clients, or `allow_anonymous` to open the methods",
        )
    }

    /// Checks that the client may call all methods of other nodes with the credentials of this node.
    pub(crate) fn check_secured_forwarding(&self) -> Result<(), Status> {
        self.reject_if_unverified(
            "anonymous call rejected: it would be forwarded with the certificate or token of this node; set \
             `bearer_tokens` or `tls` of `HttpServerBuilder` to authenticate HTTP clients, or `forwarded_services` or \
             `allow_anonymous` to open forwarding",
        )
    }

    fn reject_if_unverified(&self, message: &'static str) -> Result<(), Status> {
        if self.is_unverified {
            return Err(Status::new(Reason::PermissionDenied, Executed::No, message));
        }
        Ok(())
    }
}

impl AccessPolicy {
    /// Returns whether only clients on this host are accepted, because no other way of access is configured.
    pub(crate) fn is_local_only(&self) -> bool {
        self.tokens.is_none() && !self.has_tls && !self.allow_anonymous
    }

    /// Returns whether clients can have another identity than that of the token `name`.
    pub(crate) fn has_identities_besides(&self, name: &str) -> bool {
        self.has_tls
            || self.tokens.iter().flat_map(BearerTokens::callers).any(|caller| caller.as_str() != name)
    }

    /// Accepts or rejects a request. `certificate` is the identity in the client's certificate.
    pub(crate) fn authenticate(
        &self,
        peer: Peer,
        certificate: Option<&Identity>,
        headers: &HeaderMap,
    ) -> Result<Caller, Status> {
        let reject = |reason, message| Err(Status::new(reason, Executed::No, message));
        let by_token = self.tokens.as_ref().zip(token(headers)).map(|(tokens, token)| tokens.caller(&token));
        if by_token == Some(None) {
            return reject(
                Reason::Unauthenticated,
                "the token in the header `Authorization` is not accepted",
            );
        }
        let identity = by_token.flatten().or(certificate);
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
            let message = match self.tokens {
                Some(_) => "this path requires the header `Authorization: Bearer <token>`",
                None => "this path requires a client certificate with a URI or DNS name",
            };
            return reject(Reason::Unauthenticated, message);
        }
        let may_call = self.may_call(identity, by_token.is_some());
        Ok(Caller {
            peer,
            identity: identity.cloned(),
            may_call,
            insight: self.insight(identity, by_token.is_some()),
            has_token: by_token.is_some(),
            arrived_at: None,
            is_unverified: self.is_local_only(),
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

        let is_monitor = self.monitors.iter().flatten().any(|pattern| pattern.matches(identity));
        Ok(Caller {
            peer,
            identity: Some(identity.clone()),
            may_call: self.may_call(Some(identity), false),
            insight: if is_monitor { Insight::Full } else { Insight::None },
            has_token: false,
            arrived_at: None,
            is_unverified: false,
        })
    }

    /// Returns the caller whose token is in a call that another worker has routed here, if it may call methods.
    pub(crate) fn routed_caller(&self, metadata: &Metadata) -> Option<Identity> {
        let token = parse_token(metadata.get(header::AUTHORIZATION.as_str())?)?;
        let identity = self.tokens.as_ref()?.caller(&token)?;

        self.may_call(Some(identity), true).then(|| identity.clone())
    }

    fn insight(&self, identity: Option<&Identity>, has_token: bool) -> Insight {
        let is_monitor = identity.is_some_and(|identity| {
            has_token && Some(identity.as_str()) == self.monitoring_token
                || self.monitors.iter().flatten().any(|pattern| pattern.matches(identity))
        });

        match self.monitors {
            _ if is_monitor => Insight::Full,
            Some(_) => Insight::None,
            None if self.is_local_only() => Insight::Full,
            None => Insight::WithoutErrorTexts,
        }
    }

    fn may_call(&self, identity: Option<&Identity>, has_token: bool) -> bool {
        let matches = |pattern: &IdentityPattern| identity.is_some_and(|identity| pattern.matches(identity));
        let is_read_only =
            has_token && identity.is_some_and(|name| Some(name.as_str()) == self.read_only_token);

        !is_read_only && self.callers.as_ref().is_none_or(|callers| callers.iter().any(matches))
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
        caller.map(|caller| caller.may_call).map_err(|status| status.reason())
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
