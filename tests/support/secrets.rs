//! The certificates and the gossip key of a cluster of processes.

use std::{fs, path::Path};

use rpcnet::{Result, transport::tls::development::CertificateAuthority};

const SECURITY_FILE: &str = r#"
[tls]
certificate = "tls.crt"
key = "tls.key"
roots = "ca.crt"
servers = ["spiffe://shop/SERVERS"]

[gossip]
keys = "gossip.keys"
"#;

/// Writes `worker/security.toml` and `client/security.toml`, with their files.
///
/// # Errors
///
/// Returns an error if a file cannot be written.
pub fn write_secrets(folder: &Path) -> Result<()> {
    write_secrets_of(folder, ["worker", "client"].map(String::from), "worker")
}

/// Writes a folder for each role. Clients accept the roles that match `servers`.
pub fn write_secrets_of(folder: &Path, roles: impl IntoIterator<Item = String>, servers: &str) -> Result<()> {
    let authority = CertificateAuthority::new()?;
    let gossip_key = format!("{:032x}{:032x}", fastrand::u128(..), fastrand::u128(..));

    for role in roles {
        let folder = folder.join(&role);
        let issued = authority.issue([format!("spiffe://shop/{role}").as_str()])?;

        fs::create_dir_all(&folder)?;
        fs::write(folder.join("tls.crt"), issued.chain.to_vec()?)?;
        fs::write(folder.join("tls.key"), issued.key.to_vec()?)?;
        fs::write(folder.join("ca.crt"), authority.roots().to_vec()?)?;
        fs::write(folder.join("gossip.keys"), &gossip_key)?;
        fs::write(folder.join("security.toml"), SECURITY_FILE.replace("SERVERS", servers))?;
    }
    Ok(())
}
