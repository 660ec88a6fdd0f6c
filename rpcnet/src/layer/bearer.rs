//! Layers for authentication with bearer tokens: one for clients and one for servers.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use siphasher::sip128::{Hasher128, SipHasher13};
use tower::{Layer, Service};
use uuid::Uuid;

use super::{AuthorizeLayer, BoxError, ClientRequest, ResponseFuture};
use crate::{
    base::{Executed, InvalidMetadata, Metadata, Reason, Status, text},
    call::{CallOptions, ExecutionTracker, Response},
    transport::Identity,
};

/// The metadata key of the token, as in HTTP and gRPC.
const AUTHORIZATION_KEY: &str = "authorization";

/// The authentication scheme before the token (RFC 6750).
const BEARER_SCHEME: &str = "Bearer";

/// Adds a bearer token to every call of a client. The server checks it with [`AuthorizeLayer::bearer`].
///
/// The token is sent as the metadata `authorization: Bearer <token>`, unless the options of the call set this metadata. Use an
/// encrypted transport, because the token is readable on the connection.
///
/// ```
/// use rpcnet::{layer::{AuthorizeLayer, BearerLayer}, prelude::*};
///
/// #[rpc_trait]
/// trait Orders {
///     async fn count(&self) -> rpcnet::Result<u64>;
/// }
///
/// struct OrderStore;
///
/// impl Orders for OrderStore {
///     async fn count(&self) -> rpcnet::Result<u64> {
///         Ok(7)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let server = Server::builder().service(OrdersServer::new(OrderStore)).layer(AuthorizeLayer::bearer([("shop", "s3cret")])?);
/// let channel = server.in_process()?;
///
/// let without_token = OrdersClient::new(channel.clone());
/// let error = without_token.count().await.unwrap_err();
/// assert_eq!(error.code(), Some(rpcnet::Code::Unauthenticated));
///
/// let with_token = OrdersClient::new(channel.layer(BearerLayer::new("s3cret")?));
/// assert_eq!(with_token.count().await?, 7);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct BearerLayer {
    /// The metadata with the token, shared by all calls that have no metadata of their own.
    metadata: Arc<Metadata>,
}

/// The error for an invalid bearer token. It does not contain the token, which may be a secret with a typing error.
///
/// ```
/// use rpcnet::layer::{BearerLayer, TokenError};
///
/// assert_eq!(BearerLayer::new("two words").unwrap_err(), TokenError::InvalidCharacter { position: 3 });
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is empty.
    #[error("invalid bearer token: it is empty")]
    Empty,
    /// The token contains a character that RFC 6750 does not allow.
    #[error(
        "invalid bearer token: the character at byte {position} is none of the letters, digits and -._~+/="
    )]
    InvalidCharacter {
        /// The position of the character in bytes, not counting white space before the token.
        position: usize,
    },
    /// The token is longer than metadata can be.
    #[error("invalid bearer token: {0}")]
    TooLong(InvalidMetadata),
}

/// Returns a valid token without the white space around it, such as the last line break of its file.
fn parse_token(token: &str) -> Result<&str, TokenError> {
    let token = text::trim(token);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    match token.bytes().position(|byte| !is_allowed(byte)) {
        Some(position) => Err(TokenError::InvalidCharacter { position }),
        None if token.is_empty() => Err(TokenError::Empty),
        None => Ok(token),
    }
}

impl BearerLayer {
    /// Creates a layer that sends `token`, without the white space around it.
    ///
    /// # Errors
    ///
    /// Returns an error if the token is empty, too long, or contains a character that RFC 6750 does not allow.
    pub fn new(token: &str) -> Result<Self, TokenError> {
        let token = parse_token(token)?;
        let metadata = Metadata::new().with(AUTHORIZATION_KEY, &format!("{BEARER_SCHEME} {token}"));
        Ok(Self { metadata: Arc::new(metadata.map_err(TokenError::TooLong)?) })
    }

    /// Adds the token to the options of a call, unless they have one. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn add_token(&self, options: &mut CallOptions) -> Result<(), Status> {
        let metadata = match options.get_metadata() {
            Some(metadata) if metadata.get(AUTHORIZATION_KEY).is_some() => return Ok(()),
            Some(metadata) if !metadata.is_empty() => {
                let token = self.metadata.get(AUTHORIZATION_KEY).unwrap_or_default();
                Arc::new(metadata.clone().with(AUTHORIZATION_KEY, token).map_err(full_metadata_error)?)
            }
            _ => Arc::clone(&self.metadata),
        };

        options.set_metadata(metadata);
        Ok(())
    }
}

fn full_metadata_error(error: InvalidMetadata) -> Status {
    let message = format!("cannot add the bearer token to the metadata of the call: {error}");
    Status::new(Reason::MessageTooLarge, Executed::No, message).caused_by(error)
}

impl<S> Layer<S> for BearerLayer {
    type Service = Bearer<S>;

    fn layer(&self, inner: S) -> Bearer<S> {
        Bearer { inner, layer: self.clone() }
    }
}

impl fmt::Debug for BearerLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BearerLayer")
    }
}

/// The service that [`BearerLayer`] creates.
#[derive(Debug, Clone)]
pub struct Bearer<S> {
    inner: S,
    layer: BearerLayer,
}

impl<S> Service<ClientRequest> for Bearer<S>
where
    S: Service<ClientRequest, Response = Response>,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.inner.poll_ready(cx).map_err(|error| ExecutionTracker::new(None).status_from_error(error))
    }

    fn call(&mut self, mut request: ClientRequest) -> ResponseFuture {
        if let Err(status) = self.layer.add_token(request.options_mut()) {
            return Box::pin(std::future::ready(Err(request.tracker.with_method_name(status))));
        }
        let tracker = request.tracker.clone();
        let response = self.inner.call(request);
        Box::pin(async move { response.await.map_err(|error| tracker.status_from_error(error)) })
    }
}

/// The accepted bearer tokens with the names of their callers. It stores only hashes of the tokens.
pub struct BearerTokens {
    key: (u64, u64),
    accepted: Vec<(u128, Identity)>,
}

impl BearerTokens {
    /// Takes pairs of a caller's name and its token.
    pub fn new<'a>(tokens: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, TokenError> {
        let mut accepted = Self { key: Uuid::new_v4().as_u64_pair(), accepted: Vec::new() };
        accepted.add(tokens)?;
        Ok(accepted)
    }

    /// Accepts further tokens.
    pub fn add<'a>(
        &mut self,
        tokens: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(), TokenError> {
        for (caller, token) in tokens {
            self.accepted.push((hash_token(self.key, parse_token(token)?), Identity::new(caller)));
        }
        Ok(())
    }

    /// Returns the caller of each token.
    pub fn callers(&self) -> impl Iterator<Item = &Identity> {
        self.accepted.iter().map(|(_, caller)| caller)
    }

    /// Returns the caller of an accepted token.
    pub fn caller(&self, token: &str) -> Option<&Identity> {
        let hash = hash_token(self.key, text::trim(token));
        // Compares with all tokens, so that the time does not depend on which one matches.
        self.accepted
            .iter()
            .fold(None, |found, (accepted, caller)| if *accepted == hash { Some(caller) } else { found })
    }
}

impl fmt::Debug for BearerTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BearerTokens")
    }
}

impl AuthorizeLayer {
    /// Creates a layer that accepts only calls with one of these bearer tokens. Each token follows the name of its caller:
    /// `[("shop", "s3cret"), ("billing", "t0ken")]`. Without tokens, all calls are rejected.
    ///
    /// The name becomes the [identity](crate::Context::identity) of the caller, to which its request ids belong. To replace a token,
    /// accept the old and the new one under the same name until all clients use the new one. Otherwise the server would not
    /// recognize a retry with the new token, and would run it again.
    ///
    /// Other calls fail with [`Reason::Unauthenticated`] and a message that does not contain the token. The layer stores and
    /// compares keyed hashes of the tokens, so the time of a comparison does not reveal how much of a guessed token is correct.
    ///
    /// # Errors
    ///
    /// Returns an error if a token is empty or contains a character that RFC 6750 does not allow.
    pub fn bearer<'a>(tokens: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, TokenError> {
        let tokens = BearerTokens::new(tokens)?;
        Ok(Self::new(move |request| {
            let caller = tokens.caller(bearer_token(request.context().metadata())?);
            let caller = caller.ok_or_else(|| {
                unauthenticated("the bearer token in the metadata `authorization` is not accepted")
            })?;
            request.set_identity(caller.clone());
            Ok(())
        }))
    }
}

/// Returns the token in the metadata of a call. The name of the scheme is case-insensitive (RFC 9110 §11.1).
fn bearer_token(metadata: &Metadata) -> Result<&str, Status> {
    let value = metadata.get(AUTHORIZATION_KEY).ok_or_else(|| {
        unauthenticated("the metadata `authorization` is missing: the server requires `Bearer <token>`")
    })?;
    match value.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(BEARER_SCHEME) => Ok(token),
        _ => Err(unauthenticated("invalid metadata `authorization`: the server requires `Bearer <token>`")),
    }
}

fn unauthenticated(message: &str) -> Status {
    Status::new(Reason::Unauthenticated, Executed::No, message)
}

fn hash_token((k0, k1): (u64, u64), token: &str) -> u128 {
    let mut hasher = SipHasher13::new_with_keys(k0, k1);
    std::hash::Hasher::write(&mut hasher, token.as_bytes());
    hasher.finish128().as_u128()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_token_is_rejected_and_not_part_of_the_error() {
        assert_eq!(BearerLayer::new("").unwrap_err(), TokenError::Empty);
        let error = AuthorizeLayer::bearer([("shop", "good"), ("billing", "hunter2 x")]).unwrap_err();
        assert_eq!(error, TokenError::InvalidCharacter { position: 7 });
        assert!(!error.to_string().contains("hunter"), "{error}");
        assert!(matches!(BearerLayer::new(&"x".repeat(9000)), Err(TokenError::TooLong(_))));
    }

    #[test]
    fn a_token_from_a_file_works_like_the_clean_one() {
        for typed in ["s3cret\n", "\u{feff}s3cret\r\n", " s3cret "] {
            assert_eq!(bearer_token(&BearerLayer::new(typed).unwrap().metadata).unwrap(), "s3cret");
            assert!(BearerTokens::new([("shop", typed)]).unwrap().caller("s3cret").is_some());
        }
        assert_eq!(BearerLayer::new("\n").unwrap_err(), TokenError::Empty);
    }

    #[test]
    fn debug_output_does_not_contain_the_token() {
        let layer = BearerLayer::new("hunter2").unwrap();
        assert!(!format!("{:?}", layer.layer(())).contains("hunter2"));
    }
}
