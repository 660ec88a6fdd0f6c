//! Mutual TLS, and access rules for the identities in the certificates.

use std::{fs, path::PathBuf};

use rpcnet::transport::tls::development::CertificateAuthority;
use rpcnet_app::{cluster::Security, prelude::*};
use rpcnet_examples::log_only_errors;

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

/// Only for this example. `rpcnet secrets init` creates a secret key.
const GOSSIP_KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

/// A temporary folder with a security file for each process. In production, `rpcnet secrets`, SPIRE or Vault issues the certificates.
struct Secrets {
    folder: tempfile::TempDir,
    authority: CertificateAuthority,
}

impl Secrets {
    fn new() -> rpcnet::Result<Self> {
        let (folder, authority) = (tempfile::tempdir()?, CertificateAuthority::new()?);
        fs::write(folder.path().join("ca.crt"), authority.roots().to_vec()?)?;
        fs::write(folder.path().join("gossip.keys"), GOSSIP_KEY)?;
        Ok(Self { folder, authority })
    }

    /// Writes the files of the process `name`, whose certificate is from `issuer`. Returns the path of its security file.
    fn write(&self, name: &str, identity: &str, issuer: &CertificateAuthority) -> rpcnet::Result<PathBuf> {
        let path = self.folder.path().join(name).with_extension("toml");
        let issued = issuer.issue([identity])?;
        fs::write(path.with_extension("crt"), issued.chain.to_vec()?)?;
        fs::write(path.with_extension("key"), issued.key.to_vec()?)?;

        let text = format!(
            "[tls]
            certificate = '{name}.crt'
            key = '{name}.key'
            roots = 'ca.crt'
            servers = ['spiffe://prod/bank']

            [gossip]
            keys = 'gossip.keys'"
        );
        fs::write(&path, text)?;
        Ok(path)
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    log_only_errors();
    let secrets = Secrets::new()?;

    let file = secrets.write("bank", "spiffe://prod/bank", &secrets.authority)?;
    let vars = [("RPCNET_CLUSTER", "bank".into()), ("RPCNET_SECURITY", file)];
    let app = App::from_vars(vars)?.bind().await?;
    let address = app.server().expect("`bind` starts a server").local_addr();

    let app = app
        .service(BankServer::new(BankService))
        .allow("*", ["spiffe://prod/*"])
        .allow("Bank/close", ["spiffe://prod/ops"]);
    tokio::spawn(app.run_until(std::future::pending()));

    for (name, identity) in [("web", "spiffe://prod/web/7"), ("ops", "spiffe://prod/ops")] {
        let file = secrets.write(name, identity, &secrets.authority)?;
        let settings = App::from_vars([
            ("RPCNET_CLUSTER", "bank".into()),
            ("RPCNET_SECURITY", file.into_os_string()),
            ("RPCNET_RPC_SEEDS", address.to_string().into()),
        ])?;
        let bank = BankClient::new(settings.connect().await?);

        println!("{}", bank.balance("account 7".into()).await?);
        match bank.close("account 7".into()).await {
            Ok(response) => println!("{response}"),
            Err(error) => {
                let code = error.code().map_or_else(String::new, |code| code.to_string());
                println!("{name} cannot close the account: {code}");
            }
        }
    }

    // The identity of `ops`, issued by another authority.
    let file = secrets.write("forged", "spiffe://prod/ops", &CertificateAuthority::new()?)?;
    let forged = Channel::builder(&address).transport(Security::from_file(file)?.tls()).connect().await;
    println!("certificate of another authority: {}", if forged.is_ok() { "accepted" } else { "rejected" });

    let plain = Channel::connect(address).await;
    println!("connection without TLS: {}", if plain.is_ok() { "accepted" } else { "rejected" });
    Ok(())
}
