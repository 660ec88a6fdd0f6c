//! Certificates that expire or are revoked, and roots that are removed.

mod expiry;
mod lists;
mod open_connections;

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType,
};
use rpcnet::{
    prelude::*,
    transport::{
        Transport,
        memory::MemoryNetwork,
        tls::{Tls, TlsBuilder},
    },
};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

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

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// The serial number of each authority.
    const SERIAL: u8 = 200;

    fn new(name: &str, parent: Option<&Self>) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(vec![Self::SERIAL].into());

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
        let time = |hours: u32| (SystemTime::now() - hours * HOUR).into();
        let entry = RevokedCertParams {
            serial_number: vec![process].into(),
            revocation_time: time(2),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: time(2),
            next_update: time(1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![entry],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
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
        fs::write(self.roots(), self.authority.root() + &lists.concat()).unwrap();
    }

    /// Writes a file with the chain and the key.
    fn issue_until(&self, process: u8, authority: &Authority, until: SystemTime) -> PathBuf {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI(format!("spiffe://site/{process}").try_into().unwrap()));
        params.serial_number = Some(vec![process].into());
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
