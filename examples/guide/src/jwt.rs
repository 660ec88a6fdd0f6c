//! The recipe for a gateway whose tenants have JSON Web Tokens.

use axum::{
    Router,
    extract::Request,
    http::{HeaderMap, StatusCode, header::AUTHORIZATION},
    middleware::map_request,
};
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation,
    crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils},
};
use ring::hmac;
use rpcnet::Identity;
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

use crate::tenants::{TestCluster, post, serve};

// ANCHOR: jwt
#[derive(Deserialize)]
struct Claims {
    sub: String,
}

fn tenant(headers: &HeaderMap, key: &DecodingKey) -> Option<Identity> {
    let mut rules = Validation::new(Algorithm::HS256);
    rules.set_required_spec_claims(&["exp", "iss", "aud"]);
    rules.set_issuer(&["https://login.example"]);
    rules.set_audience(&["videos"]);

    let token = headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")?;
    let claims = jsonwebtoken::decode::<Claims>(token, key, &rules).ok()?.claims;
    // With the prefix, no token can name one of your processes.
    Some(Identity::new(format!("tenants/{}", claims.sub)))
}

fn router(gateway: &App, key: DecodingKey) -> Router {
    let authenticate = move |mut request: Request| {
        let tenant = tenant(request.headers(), &key);
        async move {
            request.headers_mut().remove(AUTHORIZATION); // the workers do not need the token
            request.extensions_mut().insert(tenant.ok_or(StatusCode::UNAUTHORIZED)?);
            Ok::<_, StatusCode>(request)
        }
    };

    Router::new().fallback_service(gateway.http().service().authenticated()).layer(map_request(authenticate))
}
// ANCHOR_END: jwt

/// Takes the place of the feature `aws_lc_rs` of `jsonwebtoken`.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, key| Ok(Box::new(Hs256(hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())))),
    verifier_factory: |_, key| {
        Ok(Box::new(Hs256(hmac::Key::new(hmac::HMAC_SHA256, key.try_get_as_bytes()?))))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

struct Hs256(hmac::Key);

impl signature::Signer<Vec<u8>> for Hs256 {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        Ok(hmac::sign(&self.0, message).as_ref().to_vec())
    }
}

impl signature::Verifier<Vec<u8>> for Hs256 {
    fn verify(&self, message: &[u8], tag: &Vec<u8>) -> Result<(), signature::Error> {
        hmac::verify(&self.0, message, tag).map_err(|_| signature::Error::new())
    }
}

impl JwtSigner for Hs256 {
    fn algorithm(&self) -> Algorithm {
        Algorithm::HS256
    }
}

impl JwtVerifier for Hs256 {
    fn algorithm(&self) -> Algorithm {
        Algorithm::HS256
    }
}

#[derive(Clone, Copy, Serialize)]
struct Issued {
    sub: &'static str,
    iss: &'static str,
    aud: &'static str,
    exp: u64,
}

#[tokio::test]
async fn only_a_valid_token_names_a_tenant() -> rpcnet::Result<()> {
    RING.install_default().map_err(|_| "a provider is installed")?;
    let cluster = TestCluster::start().await?;
    let gateway = cluster.start_gateway("clients/gateway").await?;
    let key = DecodingKey::from_secret(b"secret")?;
    let address = serve(gateway, |app| router(app, key)).await?;

    let exp = jsonwebtoken::get_current_timestamp() + 600;
    let valid = Issued { sub: "acme", iss: "https://login.example", aud: "videos", exp };
    for (claims, secret, expected) in [
        (valid, "secret", "\"folder of tenants/acme\""),
        (Issued { sub: "globex", ..valid }, "secret", "\"folder of tenants/globex\""),
        (valid, "guessed", "401 Unauthorized"),
        (Issued { exp: exp - 1_200, ..valid }, "secret", "401 Unauthorized"),
        (Issued { aud: "mail", ..valid }, "secret", "401 Unauthorized"),
        (Issued { iss: "https://other.example", ..valid }, "secret", "401 Unauthorized"),
    ] {
        let token =
            jsonwebtoken::encode(&Header::default(), &claims, &EncodingKey::from_secret(secret.as_bytes())?)?;
        let response = post(address, &token).await?;
        assert!(response.contains(expected), "{response}");
    }
    Ok(())
}
