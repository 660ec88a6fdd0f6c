//! The revocation lists that a new connection meets.

use super::*;

const UNREADABLE: &str = "-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";

async fn assert_revoked(tls: Tls, server: &str) {
    assert_contains(client(tls, server).write(0).await.unwrap_err(), &["revoked"]);
}

#[tokio::test(start_paused = true)]
async fn each_list_applies_only_to_the_authority_that_has_signed_it() {
    let (site, namesake) = (Site::new(), Authority::new("first", None));
    site.set_lists(&[namesake.list(2), site.authority.list(3), site.authority.list(4)]);
    let server = site.serve(1).await;

    client(site.tls(2), &server).write(0).await.unwrap();
    assert_revoked(site.tls(3), &server).await;
    assert_revoked(site.tls(4), &server).await;
}

#[tokio::test(start_paused = true)]
async fn a_list_can_come_from_an_intermediate_authority_or_revoke_it() {
    let site = Site::new();
    let intermediate = Authority::new("team", Some(&site.authority));
    site.set_lists(&[intermediate.list(3)]);
    let server = site.serve(1).await;

    client(site.tls_from(2, &intermediate), &server).write(0).await.unwrap();
    assert_revoked(site.tls_from(3, &intermediate), &server).await;

    site.set_lists(&[site.authority.list(Authority::SERIAL)]);
    sleep(11 * SECOND).await;
    assert_revoked(site.tls_from(2, &intermediate), &server).await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_list_stops_nothing_and_ends_no_revocation() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    site.set_lists(&[UNREADABLE.into()]);
    let tls = site.tls(1);
    let server = serve(tls.clone(), "10.0.0.1:7001").await;
    site.set_lists(&[UNREADABLE.into(), site.authority.list(3)]);
    tls.reload().unwrap();

    site.set_lists(&[site.authority.list(9), UNREADABLE.into()]);
    sleep(11 * SECOND).await;
    client(site.tls(2), &server).write(0).await.unwrap();
    assert_revoked(site.tls(3), &server).await;
    assert_contains(warnings.text(), &["a revocation list is unreadable", "ca.crt"]);

    site.set_lists(&[]);
    tls.reload().unwrap();
    client(site.tls(3), &server).write(0).await.unwrap();
    assert_contains(warnings.text(), &["has no revocation list"]);
}

#[tokio::test(start_paused = true)]
async fn a_revoked_worker_logs_it_and_is_refused_by_name_and_by_identity() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    site.set_lists(&[site.authority.list(21)]);
    let server = site.serve(21).await;

    let by_identity =
        site.settings(&site.issue(3, &site.authority)).server_identity("spiffe://site/*".parse().unwrap());
    assert_revoked(
        by_identity.underlying_transport(site.network.host([10, 0, 0, 3])).build().unwrap(),
        &server,
    )
    .await;
    assert_revoked(site.tls(2), &server).await;
    assert_contains(warnings.text(), &["the certificate of this process is revoked", "spiffe://site/21"]);
}

#[tokio::test(start_paused = true)]
async fn a_list_applies_although_the_certificate_of_the_worker_cannot_be_reloaded() {
    let site = Site::new();
    let server = site.serve(1).await;

    site.issue_until(1, &site.authority, SystemTime::now() - HOUR);
    site.set_lists(&[site.authority.list(3)]);
    sleep(11 * SECOND).await;

    client(site.tls(2), &server).write(0).await.unwrap();
    assert_revoked(site.tls(3), &server).await;
}
