//! Certificates that expire or are revoked, and roots that are removed.

mod expiry;
mod intermediate_roots;
mod list_files;
mod lists;
mod open_connections;
mod readiness;
mod released_files;
mod replaced_lists;

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CrlDistributionPoint, DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SanType,
};
use rpcnet::{
    prelude::*,
    transport::{
        ByteStream, Transport,
        memory::MemoryNetwork,
        tls::{Tls, TlsBuilder},
    },
};
use rpcnet_cluster::Security;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

const UNREADABLE: &str = "-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";

#[rpc_trait]
trait Ledger {
    /// No client repeats this call after a lost connection.
    async fn write(&self, millis: u64) -> rpcnet::Result<()>;

    async fn follow(&self) -> rpcnet::Result<Streaming<u8>>;
}

impl Ledger for () {
    async fn write(&self, millis: u64) -> rpcnet::Result<()> {
        sleep(Duration::from_millis(millis)).await;
        Ok(())
    }

    async fn follow(&self) -> rpcnet::Result<Streaming<u8>> {
        let (sender, entries) = Streaming::channel(1);
        tokio::spawn(async move {
            while sender.send(0).await.is_ok() {
                sleep(SECOND).await;
            }
        });
        Ok(entries)
    }
}

async fn serve(transport: impl Transport, address: &str) -> String {
    let server =
        Server::builder().service(LedgerServer::new(())).transport(transport).bind(address).await.unwrap();
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve());
    address
}

fn client(transport: impl Transport, address: &str) -> LedgerClient {
    LedgerClient::new(Channel::builder(address).transport(transport).connect_lazy())
}

async fn assert_revoked(transport: impl Transport, server: &str) {
    assert_contains(client(transport, server).write(0).await.unwrap_err(), &["revoked"]);
}

fn distribution_point(name: &str) -> CrlDistributionPoint {
    CrlDistributionPoint { uris: vec![format!("http://site.invalid/{name}.crl")] }
}

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// The serial number of each authority.
    const SERIAL: u8 = 200;

    fn new(name: &str, parent: Option<&Self>) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(vec![Self::SERIAL].into());
        params.not_before = rcgen::date_time_ymd(2021, 1, 1);

        Self(match parent {
            Some(parent) => CertifiedIssuer::signed_by(params, key, &parent.0).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        })
    }

    fn root(&self) -> String {
        self.0.pem()
    }

    /// Returns an outdated list that revokes the certificate of this process.
    fn list(&self, process: u8) -> String {
        self.numbered_list(1, &[process])
    }

    fn numbered_list(&self, number: u64, processes: &[u8]) -> String {
        list_params(number, processes).signed_by(&self.0).unwrap().pem().unwrap()
    }

    fn der_list(&self, process: u8) -> Vec<u8> {
        list_params(1, &[process]).signed_by(&self.0).unwrap().der().to_vec()
    }
}

/// All lists have the same times, so that only their numbers order them. These precede the validity of each certificate.
fn list_params(number: u64, processes: &[u8]) -> CertificateRevocationListParams {
    let entry = |&process: &u8| RevokedCertParams {
        serial_number: vec![process].into(),
        revocation_time: rcgen::date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2020, 1, 2),
        crl_number: number.into(),
        issuing_distribution_point: None,
        revoked_certs: processes.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    }
}

/// Numbered processes that share one file of roots. The number is the host, the serial number, and the end of the identity.
struct Site {
    folder: TempDir,
    network: MemoryNetwork,
    authority: Authority,
}

impl Site {
    fn new() -> Self {
        discard_other_logs();
        let site = Self {
            folder: tempfile::tempdir().unwrap(),
            network: MemoryNetwork::new(1),
            authority: Authority::new("first", None),
        };
        site.set_lists(&[]);
        site
    }

    fn roots(&self) -> PathBuf {
        self.folder.path().join("ca.crt")
    }

    fn set_lists(&self, lists: &[String]) {
        self.append_to_root(&[lists.concat().as_bytes()]);
    }

    fn append_to_root(&self, parts: &[&[u8]]) {
        fs::write(self.roots(), [self.authority.root().into_bytes(), parts.concat()].concat()).unwrap();
    }

    /// Issues a certificate, and returns the path of its security file, which has this further line in `[tls]`.
    fn security_file(&self, process: u8, line: &str) -> PathBuf {
        let path = self.issue(process, &self.authority).with_extension("toml");
        let text = format!(
            "[tls]\ncertificate = '{process}'\nkey = '{process}'\nroots = 'ca.crt'\nservers = 'spiffe://site/*'\n{line}\n\
             [gossip]\nkeys = 'gossip.keys'\n"
        );

        fs::write(self.folder.path().join("gossip.keys"), "5a1e".repeat(16)).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    fn security(&self, process: u8, line: &str) -> Security {
        Security::from_file(self.security_file(process, line)).unwrap()
    }

    /// Sends an HTTPS request on the loopback interface, with the issued certificate of `process`. Returns the response.
    async fn get(&self, process: u8, address: &str, path: &str) -> std::io::Result<String> {
        let mut stream = self.start_https(process, TcpStream::connect(address).await?).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes()).await?;

        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }

    /// Connects as a client that has no revocation lists.
    async fn start_https<S: ByteStream>(&self, process: u8, stream: S) -> std::io::Result<TlsStream<S>> {
        let file = self.folder.path().join(process.to_string());
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.0.der().clone()).unwrap();

        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let chain = vec![CertificateDer::from_pem_file(&file).unwrap()];
        let config =
            config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&file).unwrap()).unwrap();

        TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream).await
    }

    /// Writes a file with the chain and the key.
    fn issue_until(&self, process: u8, authority: &Authority, until: SystemTime) -> PathBuf {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI(format!("spiffe://site/{process}").try_into().unwrap()));
        params.serial_number = Some(vec![process].into());
        params.crl_distribution_points = vec![distribution_point("first")];
        (params.not_before, params.not_after) = ((until - 24 * HOUR).into(), until.into());

        let (key, path) = (KeyPair::generate().unwrap(), self.folder.path().join(process.to_string()));
        let certificate = params.signed_by(&key, &authority.0).unwrap();
        fs::write(&path, [certificate.pem(), authority.root(), key.serialize_pem()].concat()).unwrap();
        path
    }

    fn issue(&self, process: u8, authority: &Authority) -> PathBuf {
        self.issue_until(process, authority, SystemTime::now() + 23 * HOUR)
    }

    fn settings(&self, file: &PathBuf) -> TlsBuilder {
        Tls::builder().certificate(file, file).roots(self.roots()).server_name("localhost")
    }

    fn tls_from(&self, process: u8, authority: &Authority) -> Tls {
        let host = self.network.host([10, 0, 0, process]);
        self.settings(&self.issue(process, authority)).underlying_transport(host).build().unwrap()
    }

    fn tls(&self, process: u8) -> Tls {
        self.tls_from(process, &self.authority)
    }

    async fn serve(&self, process: u8) -> String {
        serve(self.tls(process), &format!("10.0.0.{process}:7001")).await
    }
}
