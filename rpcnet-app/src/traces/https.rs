//! Sends batches of spans over HTTPS.
//!
//! The TLS features of the exporter's own client would change the whole program: one adds a second cryptography provider to rustls,
//! and with the other one, each `reqwest` client panics until the program has installed a provider.

use std::{sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore},
};

#[derive(Debug)]
pub(super) struct Client {
    config: Arc<ClientConfig>,
    timeout: Duration,
}

impl Client {
    /// Trusts the certificates in `roots_file`, or else those of the system.
    pub(super) fn new(roots_file: Option<String>, timeout: Duration) -> Result<Self, HttpError> {
        let found = match roots_file {
            Some(file) => rustls_native_certs::load_certs_from_paths(Some(file.as_ref()), None),
            None => rustls_native_certs::load_native_certs(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            return Err("found no root certificates; set OTEL_EXPORTER_OTLP_CERTIFICATE to a PEM file".into());
        }

        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms")]
        let provider = tokio_rustls::rustls::crypto::ring::default_provider();
        let config =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        Ok(Self { config: config.with_root_certificates(roots).with_no_client_auth().into(), timeout })
    }

    async fn post(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().clone();
        let authority = url.authority().ok_or("the endpoint has no host")?;
        request.headers_mut().insert(HOST, authority.as_str().parse()?);
        *request.uri_mut() = url.path_and_query().map_or("/", |path| path.as_str()).parse()?;

        let host = authority.host().trim_matches(['[', ']']);
        let stream = TcpStream::connect((host, url.port_u16().unwrap_or(443))).await?;
        let connector = TlsConnector::from(Arc::clone(&self.config));
        let stream = connector.connect(host.to_owned().try_into()?, stream).await?;

        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        // The status and the headers decide about a retry.
        Ok(sender.send_request(request.map(Full::new)).await?.map(|_| Bytes::new()))
    }
}

#[async_trait::async_trait]
impl HttpClient for Client {
    /// Blocks the thread of the exporter, which has no runtime.
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { tokio::time::timeout(self.timeout, self.post(request)).await })?
    }
}
