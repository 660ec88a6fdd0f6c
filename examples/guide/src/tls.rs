//! TLS, identities and access rules.

use std::time::Duration;

use rpcnet::transport::tls::{Tls, development::CertificateAuthority};
use tempfile::TempDir;

// ANCHOR: program
use rpcnet_app::prelude::*;

#[rpc_trait]
pub(crate) trait Bank {
    #[rpc(read)]
    async fn balance(&self, ctx: Context, account: String) -> rpcnet::Result<String>;
    async fn close(&self, account: String) -> rpcnet::Result<()>;
}

pub(crate) struct BankService;

impl Bank for BankService {
    async fn balance(&self, ctx: Context, account: String) -> rpcnet::Result<String> {
        let client = ctx.identity().map_or("anonymous", |identity| identity.as_str());
        Ok(format!("balance of {account} for {client}"))
    }

    async fn close(&self, account: String) -> rpcnet::Result<()> {
        println!("closing {account}");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    app.service(BankServer::new(BankService))
        .allow("*", ["spiffe://prod/clients/*", "spiffe://prod/workers/*"])
        .allow("Bank/close", ["spiffe://prod/clients/ops"])
        .run()
        .await?;
    Ok(())
}
// ANCHOR_END: program

/// `main` reads the environment, so it is only compiled.
const _: fn() -> rpcnet::Result<()> = main;

#[tokio::test]
async fn development_certificates_are_created_automatically() -> rpcnet::Result<()> {
    let folder = TempDir::new()?;
    let folder = folder.path().join("certificates");

    // ANCHOR: development
    let tls = Tls::development(&folder)?;
    let server =
        Server::builder().service(BankServer::new(BankService)).transport(tls).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());

    // In another process, with the same directory:
    let tls = Tls::development(&folder)?;
    let bank = BankClient::new(Channel::builder(address).transport(tls).connect().await?);
    // ANCHOR_END: development
    assert_eq!(bank.balance("7".into()).await?, "balance of 7 for localhost");
    Ok(())
}

#[tokio::test]
async fn access_rules_restrict_callers_by_identity() -> rpcnet::Result<()> {
    let folder = TempDir::new()?;
    let file = |name: &str| folder.path().join(name);
    let authority = CertificateAuthority::new()?;
    let write = |name: &str, pem: &rpcnet::transport::tls::Pem| {
        std::fs::write(file(name), pem.to_vec()?).map_err(AppError::from)
    };
    for (name, identity) in
        [("bank", "spiffe://prod/bank"), ("web", "spiffe://prod/web/7"), ("ops", "spiffe://prod/ops")]
    {
        let own = authority.issue([identity, "localhost"])?;
        write(&format!("{name}.crt"), &own.chain)?;
        write(&format!("{name}.key"), &own.key)?;
    }
    write("ca.crt", &authority.roots())?;

    // ANCHOR: allow
    let tls = Tls::mutual(file("bank.crt"), file("bank.key"), file("ca.crt"))?;
    let server = Server::builder()
        .service(BankServer::new(BankService))
        .allow("Bank/*", ["spiffe://prod/*"])
        .allow("Bank/close", ["spiffe://prod/ops"])
        .transport(tls)
        .bind("127.0.0.1:0")
        .await?;
    // ANCHOR_END: allow
    let address = server.local_addr();
    tokio::spawn(server.serve());

    // ANCHOR: servers
    let tls = Tls::builder()
        .certificate(file("web.crt"), file("web.key"))
        .roots(file("ca.crt"))
        .server_identity("spiffe://prod/bank".parse()?)
        .build()?;
    // ANCHOR_END: servers
    let bank = BankClient::new(Channel::builder(address).transport(tls).connect().await?);
    assert_eq!(bank.balance("7".into()).await?, "balance of 7 for spiffe://prod/web/7");
    let error = bank.close("7".into()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::PermissionDenied), Executed::No));

    let tls = Tls::mutual(file("ops.crt"), file("ops.key"), file("ca.crt"))?;
    let status = tls.status();
    let remaining = status.borrow().expires_in();
    assert!(remaining.is_some_and(|remaining| remaining > Duration::from_secs(86_400)));
    Ok(())
}

/// Writes a folder like that of `rpcnet secrets issue` for each identity below `spiffe://prod/`.
pub(crate) fn write_secrets(names: &[&str]) -> rpcnet::Result<TempDir> {
    let secrets = TempDir::new()?;
    let authority = CertificateAuthority::new()?;

    for name in names {
        let folder = secrets.path().join(name);
        std::fs::create_dir_all(&folder)?;

        let own = authority.issue([format!("spiffe://prod/{name}").as_str()])?;
        for (file, bytes) in [
            ("tls.crt", own.chain.to_vec()?),
            ("tls.key", own.key.to_vec()?),
            ("ca.crt", authority.roots().to_vec()?),
            ("gossip.keys", "5e".repeat(32).into_bytes()),
            ("security.toml", include_bytes!("../security.toml").to_vec()),
        ] {
            std::fs::write(folder.join(file), bytes)?;
        }
    }
    Ok(secrets)
}
