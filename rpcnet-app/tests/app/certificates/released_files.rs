//! The security file with `revocation_lists`, and the list, that a release has written.

use super::*;

const SECURITY: &str = include_str!("../../../../rpcnet-cluster/fixtures/90640fc8/revoking.toml");
const LIST: &str = include_str!("../../../../rpcnet-cluster/fixtures/90640fc8/revoked.crl");

/// The certificates of the release would expire, so its list is followed by one of this site.
#[tokio::test]
async fn the_security_file_of_90640fc8_with_revocation_lists_takes_effect() {
    let site = Site::new();
    let [allowed, revoked] = [2, 3].map(|process| site.security(process, "").tls());

    let path = |name| site.folder.path().join(name);
    let issued = site.issue(1, &site.authority);
    for name in ["tls.crt", "tls.key"] {
        fs::copy(&issued, path(name)).unwrap();
    }
    fs::write(path("revoked.crl"), LIST.to_owned() + &site.authority.list(3)).unwrap();
    fs::write(path("security.toml"), SECURITY).unwrap();

    let server = serve(Security::from_file(path("security.toml")).unwrap().tls(), ANY_PORT).await;
    client(allowed, &server).write(0).await.unwrap();
    assert_revoked(revoked, &server).await;
}
