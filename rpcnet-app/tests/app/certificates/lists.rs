//! The revocation lists that a new connection meets.

use rcgen::{CrlIssuingDistributionPoint, CrlScope, DnValue, Issuer};

use super::*;

#[tokio::test(start_paused = true)]
async fn an_entry_of_a_namesake_spares_a_later_certificate_with_its_serial_number() {
    let (site, namesake) = (Site::new(), Authority::new("first", None));
    site.set_lists(&[namesake.list(2), site.authority.list(3), site.authority.list(4)]);
    let server = site.serve(1).await;

    client(site.tls(2), &server).write(0).await.unwrap();
    assert_revoked(site.tls(3), &server).await;
    assert_revoked(site.tls(4), &server).await;
}

/// Returns a list that revokes the certificate now, with this common name as its issuer.
fn current_list(name: DnValue, key: &KeyPair, serial: u8) -> String {
    let mut issuer = CertificateParams::default();
    issuer.distinguished_name.push(DnType::CommonName, name);

    let mut params = list_params(1, &[serial]);
    params.revoked_certs[0].revocation_time = SystemTime::now().into();
    params.signed_by(&Issuer::new(issuer, key)).unwrap().pem().unwrap()
}

fn forms_of_the_first_name() -> [DnValue; 5] {
    [
        "first".into(),
        " First ".into(),
        DnValue::PrintableString("first".try_into().unwrap()),
        DnValue::TeletexString("first".try_into().unwrap()),
        DnValue::BmpString("first".try_into().unwrap()),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_list_applies_however_its_authority_has_written_its_name() {
    for name in forms_of_the_first_name().into_iter().chain(["first of the site".into()]) {
        let (site, warnings) = (Site::new(), Warnings::capture());
        site.set_lists(&[current_list(name, site.authority.0.key(), 3)]);
        let server = site.serve(1).await;

        client(site.tls(2), &server).write(0).await.unwrap();
        assert_eq!(warnings.text(), "");
        assert_revoked(site.tls(3), &server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_of_a_new_root_revokes_the_certificates_of_the_earlier_one_with_its_name() {
    for (name, has_new_root) in forms_of_the_first_name().into_iter().zip([true, false].into_iter().cycle()) {
        let (site, renewed) = (Site::new(), Authority::new("first", None));
        let team = Authority::new("team", Some(&site.authority));

        let [leaf, intermediate] =
            [3, Authority::SERIAL].map(|serial| current_list(name.clone(), renewed.0.key(), serial));
        site.set_lists(&[
            if has_new_root { renewed.root() } else { String::new() },
            team.root(),
            leaf,
            intermediate,
        ]);
        let server = site.serve(1).await;

        client(site.tls(2), &server).write(0).await.unwrap();
        assert_revoked(site.tls(3), &server).await;
        assert_revoked(site.tls_from(4, &team), &server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_with_the_name_or_the_key_of_an_earlier_one_replaces_it_without_a_warning() {
    for changes_key in [false, true] {
        let (site, renewed, warnings) = (Site::new(), Authority::new("first", None), Warnings::capture());
        let (key, other_key) = (site.authority.0.key(), renewed.0.key());
        let (earlier_name, later_key) =
            if changes_key { ("first", other_key) } else { ("first of the site", key) };

        site.set_lists(&[renewed.root(), current_list(earlier_name.into(), key, 3)]);
        let server = site.serve(1).await;
        site.set_lists(&[renewed.root(), current_list("first".into(), later_key, 3)]);
        sleep(11 * SECOND).await;

        assert_eq!(warnings.text(), "");
        assert_revoked(site.tls(3), &server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_of_an_authority_with_another_name_and_key_revokes_nothing() {
    let (site, other) = (Site::new(), Authority::new("second", None));
    site.set_lists(&[other.root(), current_list("second".into(), other.0.key(), 2)]);

    client(site.tls(2), &site.serve(1).await).write(0).await.unwrap();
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
async fn an_unreadable_list_among_the_roots_fails_a_start() {
    let site = Site::new();
    let other_root = Authority::new("second", None).root();
    let cut_off_root = String::from_iter(other_root.split_inclusive('\n').take(3));

    for text in [UNREADABLE.into(), cut_off_root + &site.authority.list(3)] {
        site.set_lists(&[text]);
        let error = site.settings(&site.issue(1, &site.authority)).build().unwrap_err();
        assert_contains(error, &["cannot use the revocation lists", "ca.crt"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_certificate_waits_until_a_damaged_list_among_the_roots_is_repaired() {
    let (site, second) = (Site::new(), Authority::new("second", None));
    let (tls, peer) = (site.tls(1), site.tls(2));
    let server = serve(tls.clone(), "10.0.0.1:7001").await;

    // With the new certificate and the previous roots, the processes would reject each other.
    site.append_to_root(&[second.root().as_bytes(), b"-----BEGIN X509 CRL-----\nAQID\n"]);
    site.issue(1, &second);
    sleep(11 * SECOND).await;
    assert_contains(tls.status().borrow().error.clone().unwrap(), &["ca.crt"]);
    client(peer, &server).write(0).await.unwrap();

    site.append_to_root(&[second.root().as_bytes()]);
    assert!(tls.reload().unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_list_stops_no_running_process_and_ends_no_revocation() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let (tls, valid, revoked) = (site.tls(1), site.tls(2), site.tls(3));
    let server = serve(tls.clone(), "10.0.0.1:7001").await;
    site.set_lists(&[UNREADABLE.into(), site.authority.list(3)]);
    tls.reload().unwrap();

    site.set_lists(&[site.authority.list(9), UNREADABLE.into()]);
    sleep(11 * SECOND).await;
    client(valid, &server).write(0).await.unwrap();
    assert_revoked(revoked, &server).await;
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

#[tokio::test(start_paused = true)]
async fn a_der_list_in_the_roots_applies_and_so_does_the_text_after_it() {
    let (site, second) = (Site::new(), Authority::new("second", None));
    let (authority, warnings) = (&site.authority, Warnings::capture());
    site.append_to_root(&[
        &authority.der_list(3),
        authority.list(4).as_bytes(),
        &authority.der_list(5),
        &authority.der_list(6),
        second.root().as_bytes(),
    ]);
    let server = site.serve(1).await;

    client(site.tls(2), &server).write(0).await.unwrap();
    assert_eq!(warnings.text(), "");
    for process in 3..=6 {
        assert_revoked(site.tls(process), &server).await;
    }
    client(site.tls_from(7, &second), &server).write(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_damaged_file_fails_a_start_and_a_reload_and_ends_no_revocation() {
    let der = Authority::new("first", None).der_list(9);
    let pem = Authority::new("first", None).list(9);
    let damaged = [
        (der[..60].to_vec(), "binary data"),
        ([&der[..], b"-----BEGIN X509 CRL-----\n!\n-----END X509 CRL-----\n"].concat(), "not base64"),
        (pem.encode_utf16().flat_map(u16::to_le_bytes).collect(), "save it as UTF-8"),
        (pem.replace("X509 CRL", "CRL").into_bytes(), "lacks the line"),
        (pem.split_once('\n').unwrap().1.into(), "lacks the line"),
        (b"-----BEGIN X509 CRL-----\nAQID\n".to_vec(), "lacks the line"),
        ([b"# list: ", &der[..]].concat(), "binary data"),
    ];

    for (bytes, cause) in damaged {
        let site = Site::new();
        let list = site.authority.list(3);
        site.append_to_root(&[list.as_bytes()]);
        let (tls, revoked) = (site.tls(1), site.tls(3));
        let server = serve(tls.clone(), "10.0.0.1:7001").await;
        let settings = || site.settings(&site.issue(2, &site.authority));

        let list_file = site.folder.path().join("revoked.crl");
        fs::write(&list_file, [&bytes, list.as_bytes()].concat()).unwrap();
        let mut errors = vec![(settings().revocation_lists(list_file).build().unwrap_err(), "revoked.crl")];

        site.append_to_root(&[&bytes, list.as_bytes()]);
        errors.extend([(settings().build().unwrap_err(), "ca.crt"), (tls.reload().unwrap_err(), "ca.crt")]);

        for (error, file) in errors {
            assert_contains(error, &[file, cause]);
        }
        assert_revoked(revoked, &server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_applies_as_editors_and_shells_save_it() {
    let forms: [fn(String) -> String; _] = [
        |list| format!("\u{feff}{}", list.replace('\n', "\r\n")),
        |list| list.replace('\n', "\n    "),
        |list| format!("\"{list}\""),
        |list| format!("# {}\nCertificate Revocation List (CRL):\n{list}", list.replace('\n', "\n# ")),
        |list| format!("{}{list}", Authority::new("second", None).root().trim_end()),
    ];

    for form in forms {
        let site = Site::new();
        site.set_lists(&[form(site.authority.list(3))]);
        assert_revoked(site.tls(3), &site.serve(1).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_intermediate_is_refused_although_it_is_in_the_roots() {
    let site = Site::new();
    let team = Authority::new("team", Some(&site.authority));
    let squad = Authority::new("squad", Some(&team));
    site.set_lists(&[team.root(), squad.root(), site.authority.list(Authority::SERIAL)]);
    let server = site.serve(1).await;

    assert_revoked(site.tls_from(3, &team), &server).await;
    assert_revoked(site.tls_from(4, &squad), &server).await;
    let revoked_server = serve(site.tls_from(5, &team), "10.0.0.5:7001").await;
    assert_revoked(site.tls(6), &revoked_server).await;

    // The root has the same serial number.
    client(site.tls(2), &server).write(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_list_of_a_namesake_spares_an_intermediate_in_the_roots() {
    let (site, namesake) = (Site::new(), Authority::new("first", None));
    let team = Authority::new("team", Some(&site.authority));
    site.set_lists(&[team.root(), namesake.root(), namesake.list(Authority::SERIAL)]);
    let server = site.serve(1).await;

    client(site.tls_from(2, &team), &server).write(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_list_applies_whatever_its_distribution_point_and_scope() {
    for (name, scope) in [("second", None), ("first", Some(CrlScope::CaCertsOnly))] {
        let (site, mut params) = (Site::new(), list_params(1, &[3]));
        params.issuing_distribution_point =
            Some(CrlIssuingDistributionPoint { distribution_point: distribution_point(name), scope });
        site.set_lists(&[params.signed_by(&site.authority.0).unwrap().pem().unwrap()]);
        let (server, revoked_server) = (site.serve(1).await, site.serve(3).await);

        client(site.tls(2), &server).write(0).await.unwrap();
        assert_revoked(site.tls(3), &server).await;
        assert_revoked(site.tls(2), &revoked_server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_that_no_known_authority_has_signed_is_reported_before_a_listed_peer_connects() {
    for name in ["first", "unknown"] {
        let (site, warnings) = (Site::new(), Warnings::capture());
        site.set_lists(&[Authority::new(name, None).list(3)]);
        site.serve(1).await;

        sleep(SECOND).await;
        assert_contains(warnings.text(), &["WARN", "no known authority has signed", "ca.crt"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_lists_of_an_intermediate_are_not_reported_once_a_peer_has_presented_it() {
    let site = Site::new();
    let team = Authority::new("team", Some(&site.authority));
    site.set_lists(&[team.list(3)]);
    let tls = site.tls(1);
    let server = serve(tls.clone(), "10.0.0.1:7001").await;
    client(site.tls_from(2, &team), &server).write(0).await.unwrap();

    let warnings = Warnings::capture();
    site.set_lists(&[team.numbered_list(2, &[3, 4])]);
    tls.reload().unwrap();
    sleep(HOUR).await;
    assert_eq!(warnings.text(), "");
}
