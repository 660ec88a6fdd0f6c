//! The start of the HTTP port of an app.

use rpcnet_http::{HttpError, HttpServer, HttpServerBuilder};

use super::AppBuilder;
use crate::{environment::Environment, error::StartError};

/// The identity of the clients with `RPCNET_CALL_TOKEN`, unless its value starts with a name.
const CALLER_NAME_DEFAULT: &str = "client";

impl AppBuilder {
    pub(super) async fn bind_http(&mut self) -> Result<HttpServer, StartError> {
        let mut http = add_tokens(HttpServer::builder(), &self.environment)?;

        if let Some(security) = &self.security {
            http = http.tls(security.tls());
        } else if self.environment.allow_plaintext {
            http = http.allow_plaintext();
        }

        let http =
            self.http_settings.drain(..).try_fold(http, |http, configure| configure.into_inner()(http))?;
        let http = if self.is_simulated {
            http.build().await?
        } else {
            http.bind(&self.environment.http_address).await?
        };

        // The access rules for forwarded calls are complete only at `run`.
        http.set_starting(http.forwards_calls());
        Ok(http)
    }
}

fn add_tokens(
    mut http: HttpServerBuilder,
    environment: &Environment,
) -> Result<HttpServerBuilder, StartError> {
    let invalid = |name| move |error: HttpError| StartError::Variable { name, problem: error.to_string() };

    if let Some(token) = &environment.monitoring_token {
        http = http.monitoring_token(token).map_err(invalid("RPCNET_MONITORING_TOKEN"))?;
    }
    let Some(value) = &environment.call_token else { return Ok(http) };

    // A token has no colon, but a name such as `spiffe://prod/shop` can.
    let (name, token) = value.rsplit_once(':').unwrap_or((CALLER_NAME_DEFAULT, value));
    let (name, token) = (name.trim(), token.trim());

    let problem = if name.is_empty() {
        "the name before the colon is empty; write `NAME:TOKEN`, or only the token"
    } else if environment.monitoring_token.as_deref() == Some(token) {
        "it equals RPCNET_MONITORING_TOKEN, which calls no method; give that variable another token, or remove it"
    } else {
        return http.bearer_tokens([(name, token)]).map_err(invalid("RPCNET_CALL_TOKEN"));
    };
    Err(StartError::Variable { name: "RPCNET_CALL_TOKEN", problem: problem.to_owned() })
}
