//! Sends batches of spans over HTTPS.
//!
//! The TLS features of the exporter's own client would change the whole program: one adds a second cryptography provider to rustls,
//! and with the other one, each `reqwest` client panics until the program has installed a provider.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use http_body_util::Full;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use rpcnet::workspace::LastingFault;
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{
            CertificateDer, PrivateKeyDer,
            pem::{self, PemObject},
        },
    },
};

#[derive(Debug)]
pub(super) struct Client {
    roots: Arc<RootCertStore>,
    identity: Option<ClientIdentity>,
    timeout: Duration,
    outage: Mutex<LastingFault>,
    unusable_identity: Mutex<LastingFault>,
}

/// The paths of the PEM files with which the exporter authenticates itself.
#[derive(Debug)]
pub(super) struct ClientIdentity {
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Client {
    /// Trusts the certificates in `roots_file`, or else those of the system.
    pub(super) fn new(
        roots_file: Option<String>,
        identity: Option<ClientIdentity>,
        timeout: Duration,
    ) -> Result<Self, HttpError> {
        let found = match roots_file {
            Some(file) => rustls_native_certs::load_certs_from_paths(Some(file.as_ref()), None),
            None => rustls_native_certs::load_native_certs(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            return Err("found no root certificates; set OTEL_EXPORTER_OTLP_CERTIFICATE to a PEM file".into());
        }

        Ok(Self {
            roots: roots.into(),
            identity,
            timeout,
            outage: Mutex::default(),
            unusable_identity: Mutex::default(),
        })
    }

    fn tls_config(&self, identity: Option<&ClientIdentity>) -> Result<ClientConfig, HttpError> {
        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms")]
        let provider = tokio_rustls::rustls::crypto::ring::default_provider();
        let config =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        let config = config.with_root_certificates(Arc::clone(&self.roots));
        let Some(ClientIdentity { certificate, key }) = identity else {
            return Ok(config.with_no_client_auth());
        };

        let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
        let chain = chain.map_err(|error| unreadable("CERTIFICATE", &error))?;
        let key = PrivateKeyDer::from_pem_file(key).map_err(|error| unreadable("KEY", &error))?;
        Ok(config.with_client_auth_cert(chain, key)?)
    }

    /// Reads the certificate for each connection, so that a renewed one is used. The collector may not need it.
    fn connector(&self) -> Result<TlsConnector, HttpError> {
        let config = self.tls_config(self.identity.as_ref());
        let error = config.as_ref().err();
        log_fault(
            &self.unusable_identity,
            error,
            "cannot use the client certificate for traces",
            "the client certificate for traces is usable again",
        );

        Ok(Arc::new(config.or_else(|_| self.tls_config(None))?).into())
    }

    async fn post(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().clone();
        let authority = url.authority().ok_or("the endpoint has no host")?;
        request.headers_mut().insert(HOST, authority.as_str().parse()?);
        *request.uri_mut() = url.path_and_query().map_or("/", |path| path.as_str()).parse()?;

        let host = authority.host().trim_matches(['[', ']']);
        let stream = TcpStream::connect((host, url.port_u16().unwrap_or(443))).await?;
        let stream = self.connector()?.connect(host.to_owned().try_into()?, stream).await?;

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
        let result =
            runtime.block_on(async { tokio::time::timeout(self.timeout, self.post(request)).await? });

        // The exporter reports each cause as a "network error".
        log_fault(&self.outage, result.as_ref().err(), "cannot export traces", "traces are exported again");
        result
    }
}

fn log_fault(fault: &Mutex<LastingFault>, error: Option<&HttpError>, start: &str, end: &str) {
    let mut fault = fault.lock().unwrap_or_else(PoisonError::into_inner);

    match error {
        Some(error) if let Some(seconds) = fault.handle_failure(Instant::now()) => {
            tracing::warn!(error = &**error, seconds, "{start}; check the variables OTEL_EXPORTER_OTLP_*");
        }
        None if let Some(seconds) = fault.handle_success(Instant::now()) => tracing::info!(seconds, "{end}"),
        _ => {}
    }
}

/// Contains neither the value of the variable nor a line of the file, because each can be the key.
fn unreadable(setting: &str, error: &pem::Error) -> String {
    let cause = match error {
        pem::Error::Io(error) => error.kind().to_string(),
        _ => "it has no such item in PEM".to_owned(),
    };
    format!("cannot read the file in OTEL_EXPORTER_OTLP_CLIENT_{setting}: {cause}")
}
