//! Clients that keep their connection: for HTTP/1.1, HTTP/2 and TLS.

use std::sync::Arc;

use axum::{
    body::Body,
    http::{Request, Response},
};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rpcnet::transport::{
    ByteStream,
    tls::{
        Tls, TlsBuilder,
        development::{CertificateAuthority, CertifiedKey},
    },
};
use rpcnet_http::HttpServer;
use tokio::task::JoinHandle;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

use crate::test_server::{HttpResponse, connect};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Version {
    Http1,
    Http2,
}

pub(crate) const VERSIONS: [Version; 2] = [Version::Http1, Version::Http2];

pub(crate) struct Client {
    sender: Sender,
    /// Ends with the connection.
    pub(crate) connection: JoinHandle<hyper::Result<()>>,
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Client {
    pub(crate) async fn connect(http: &HttpServer, version: Version) -> Self {
        Self::over(connect(http).await, version).await
    }

    pub(crate) async fn over(stream: impl ByteStream + 'static, version: Version) -> Self {
        let stream = TokioIo::new(stream);
        match version {
            Version::Http1 => {
                let (sender, connection) = http1::handshake(stream).await.unwrap();
                Self { sender: Sender::Http1(sender), connection: tokio::spawn(connection) }
            }
            Version::Http2 => {
                let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
                Self { sender: Sender::Http2(sender), connection: tokio::spawn(connection) }
            }
        }
    }

    /// Sends a request in a new task, which returns when the head of the response has arrived.
    pub(crate) async fn start(&mut self, mut request: Request<Body>) -> JoinHandle<Response<Incoming>> {
        match &mut self.sender {
            Sender::Http1(sender) => {
                let host = request.uri().host().unwrap().parse().unwrap();
                request.headers_mut().insert("host", host);
                *request.uri_mut() = request.uri().path().parse().unwrap();

                sender.ready().await.unwrap();
                let response = sender.send_request(request);
                tokio::spawn(async { response.await.unwrap() })
            }
            Sender::Http2(sender) => {
                let response = sender.send_request(request);
                tokio::spawn(async { response.await.unwrap() })
            }
        }
    }

    pub(crate) async fn send(&mut self, request: Request<Body>) -> HttpResponse {
        read(self.start(request).await.await.unwrap()).await
    }
}

pub(crate) async fn read(response: Response<Incoming>) -> HttpResponse {
    let (parts, body) = response.into_parts();
    let head = parts.headers.iter().map(|(name, value)| format!("{name}: {}\r\n", value.to_str().unwrap()));
    let body = axum::body::to_bytes(Body::new(body), usize::MAX).await.unwrap();
    HttpResponse {
        status: parts.status.as_u16(),
        head: head.collect(),
        body: String::from_utf8(body.into()).unwrap(),
    }
}

/// Returns a request for `line`, such as `GET /livez`.
pub(crate) fn request(line: &str, headers: &[&str], body: impl Into<Body>) -> Request<Body> {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(format!("http://localhost{path}"));
    for (name, value) in headers.iter().filter_map(|header| header.split_once(": ")) {
        request = request.header(name, value);
    }
    request.body(body.into()).unwrap()
}

pub(crate) const JSON: &str = "Content-Type: application/json";

/// Returns a request for a method of `Files`.
pub(crate) fn call(method: &str, headers: &[&str], body: impl Into<Body>) -> Request<Body> {
    request(&format!("POST /api/Files/{method}"), &[headers, &[JSON]].concat(), body)
}

pub(crate) fn server_tls(authority: &CertificateAuthority) -> TlsBuilder {
    let issued = authority.issue(["localhost"]).unwrap();
    Tls::builder().certificate(issued.chain, issued.key).roots(authority.roots())
}

pub(crate) fn tls_connector(
    roots_pem: &[u8],
    certificate: Option<CertifiedKey>,
    protocols: &[&str],
) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(roots_pem).unwrap()).unwrap();

    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut config = match certificate {
        Some(issued) => {
            let chain = CertificateDer::from_pem_slice(&issued.chain.to_vec().unwrap()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(&issued.key.to_vec().unwrap()).unwrap();
            config.with_client_auth_cert(vec![chain], key).unwrap()
        }
        None => config.with_no_client_auth(),
    };

    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    TlsConnector::from(Arc::new(config))
}

pub(crate) async fn encrypt<S: ByteStream>(stream: S, connector: &TlsConnector) -> TlsStream<S> {
    connector.connect("localhost".try_into().unwrap(), stream).await.unwrap()
}
