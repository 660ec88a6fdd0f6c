//! Mutual TLS, and access rules for the identities in the certificates.

use std::path::{Path, PathBuf};

use rpcnet::{
    Channel,
    prelude::*,
    transport::tls::{Tls, development::CertificateAuthority},
};

#[rpc_trait]
trait Bank {
    #[rpc(read)]
    async fn balance(&self, ctx: Context, account: String) -> rpcnet::Result<String>;

    async fn close(&self, ctx: Context, account: String) -> rpcnet::Result<String>;
}

struct BankService;

/// Returns the identity in the client's certificate.
fn caller_identity(ctx: &Context) -> String {
    ctx.identity().map_or("anonymous", |identity| identity.as_str()).to_owned()
}

impl Bank for BankService {
    async fn balance(&self, ctx: Context, account: String) -> rpcnet::Result<String> {
        Ok(format!("{} reads {account}", caller_identity(&ctx)))
    }

    async fn close(&self, ctx: Context, account: String) -> rpcnet::Result<String> {
        Ok(format!("{} closes {account}", caller_identity(&ctx)))
    }
}

/// A temporary folder with certificates. In production, an authority such as SPIRE or Vault issues them.
struct Certificates(tempfile::TempDir);

impl Certificates {
    fn issue(names: &[(&str, &str)]) -> rpcnet::Result<Self> {
        let certificates = Self(tempfile::tempdir()?);
        let authority = CertificateAuthority::new()?;
        for (name, identity) in names {
            let issued = authority.issue([*identity])?;
            std::fs::write(certificates.file(&format!("{name}.crt")), issued.chain.to_vec()?)?;
            std::fs::write(certificates.file(&format!("{name}.key")), issued.key.to_vec()?)?;
        }
        std::fs::write(certificates.file("ca.crt"), authority.roots().to_vec()?)?;
        Ok(certificates)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the TLS configuration of the process `name`. Its clients connect only to servers with the identity of the bank.
    fn tls_config(&self, name: &str, roots: &Path) -> rpcnet::Result<Tls> {
        Ok(Tls::builder()
            .certificate(self.file(&format!("{name}.crt")), self.file(&format!("{name}.key")))
            .roots(roots)
            .server_identity("spiffe://prod/bank".parse()?)
            .build()?)
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let trusted = Certificates::issue(&[
        ("bank", "spiffe://prod/bank"),
        ("web", "spiffe://prod/web/7"),
        ("ops", "spiffe://prod/ops"),
    ])?;
    let untrusted = Certificates::issue(&[("bank", "spiffe://prod/bank")])?;
    let roots = trusted.file("ca.crt");

    let server = Server::builder()
        .service(BankServer::new(BankService))
        .allow("Bank/*", ["spiffe://prod/*"])
        .allow("Bank/close", ["spiffe://prod/ops"])
        .transport(trusted.tls_config("bank", &roots)?)
        .bind("127.0.0.1:0")
        .await?;
    let addr = server.local_addr();
    tokio::spawn(server.serve());

    for name in ["web", "ops"] {
        let channel = Channel::builder(&addr).transport(trusted.tls_config(name, &roots)?).connect().await?;
        let bank = BankClient::new(channel);
        println!("{}", bank.balance("account 7".into()).await?);
        match bank.close("account 7".into()).await {
            Ok(response) => println!("{response}"),
            Err(error) => {
                println!(
                    "{name} cannot close the account: {}",
                    error.code().map_or_else(String::new, |code| code.to_string())
                );
            }
        }
    }

    // The same identity, issued by another authority.
    let forged = Channel::builder(&addr).transport(untrusted.tls_config("bank", &roots)?).connect().await;
    println!("certificate of another authority: {}", if forged.is_ok() { "accepted" } else { "rejected" });
    let plain = Channel::connect(addr).await;
    println!("connection without TLS: {}", if plain.is_ok() { "accepted" } else { "rejected" });
    Ok(())
}
