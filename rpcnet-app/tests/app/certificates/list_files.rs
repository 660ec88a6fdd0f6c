//! Revocation lists in files of their own. A security file has no network in memory, so these tests run in real time.

use rpcnet::transport::quic::Quic;
use rpcnet_http::HttpServer;

use super::*;

const LISTS: &str = "revocation_lists = 'revoked.crl'";

impl Site {
    fn list_file(&self) -> PathBuf {
        self.folder.path().join("revoked.crl")
    }

    fn without_lists(&self, process: u8) -> Tls {
        self.security(process, "").tls()
    }
}

#[tokio::test]
async fn a_security_file_names_lists_in_pem_and_der_for_each_port() {
    let site = Site::new();
    fs::write(site.list_file(), site.authority.list(3)).unwrap();
    fs::write(site.folder.path().join("more.der"), site.authority.der_list(4)).unwrap();
    let tls = site.security(1, "revocation_lists = ['revoked.crl', 'more.der']").tls();

    let (tcp, quic) = (serve(tls.clone(), ANY_PORT).await, serve(Quic::new(tls.clone()), ANY_PORT).await);
    let port = HttpServer::builder().tls(tls.clone()).bind(ANY_PORT).await.unwrap();
    let https = port.local_addr().to_string();

    client(site.without_lists(2), &tcp).write(0).await.unwrap();
    site.get(2, &https, "/livez").await.unwrap();
    for process in [3, 4] {
        let revoked = site.without_lists(process);
        assert_revoked(revoked.clone(), &tcp).await;
        assert_revoked(Quic::new(revoked.clone()), &quic).await;
        site.get(process, &https, "/livez").await.unwrap_err();

        assert_revoked(tls.clone(), &serve(revoked.clone(), ANY_PORT).await).await;
        assert_revoked(Quic::new(tls.clone()), &serve(Quic::new(revoked), ANY_PORT).await).await;
    }
}

#[tokio::test]
async fn a_changed_list_file_reaches_open_connections_even_while_the_roots_are_invalid() {
    let site = Site::new();
    fs::write(site.list_file(), "# No certificate is revoked.\n").unwrap();
    let tls = site.security(1, LISTS).tls();
    let server = serve(tls.clone(), ANY_PORT).await;
    let callers = [2, 3].map(|process| client(site.without_lists(process), &server));

    for (process, caller) in (2..).zip(callers) {
        caller.write(0).await.unwrap();
        fs::write(site.list_file(), site.authority.der_list(process)).unwrap();
        assert_eq!(tls.reload().is_ok(), process == 2);

        wait_until(async || caller.write(0).await.is_err_and(|error| error.to_string().contains("revoked")))
            .await;
        fs::write(site.roots(), "").unwrap();
    }
}

#[tokio::test]
async fn a_broken_list_file_stops_a_start_but_ends_no_revocation_and_delays_no_renewal() {
    for content in [None, Some(""), Some("<html>Not found</html>"), Some(UNREADABLE)] {
        let (site, warnings) = (Site::new(), Warnings::capture());
        fs::write(site.list_file(), site.authority.list(3)).unwrap();
        let tls = site.security(1, LISTS).tls();
        let server = serve(tls.clone(), ANY_PORT).await;

        match content {
            Some(content) => fs::write(site.list_file(), content).unwrap(),
            None => fs::remove_file(site.list_file()).unwrap(),
        }
        fs::rename(site.issue(9, &site.authority), site.folder.path().join("1")).unwrap();
        tls.reload().unwrap();

        assert_eq!(tls.identity().unwrap().as_str(), "spiffe://site/9");
        assert_revoked(site.without_lists(3), &server).await;
        assert_contains(warnings.text(), &["a revocation list is unreadable", "revoked.crl"]);
        assert_contains(Security::from_file(site.security_file(2, LISTS)).unwrap_err(), &["revoked.crl"]);
    }
}
