//! A running process whose lists are replaced by older ones, by newer ones, or by none.

use super::*;

/// Starts a server with the first file of lists, and lets it reload each further one.
async fn serve_after(site: &Site, versions: &[&[String]]) -> String {
    site.set_lists(versions[0]);
    let tls = site.tls(1);
    let server = serve(tls.clone(), "10.0.0.1:7001").await;

    for lists in &versions[1..] {
        site.set_lists(lists);
        tls.reload().unwrap();
    }
    server
}

#[tokio::test(start_paused = true)]
async fn an_older_list_that_is_deployed_again_ends_no_revocation() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let [older, newer] = [site.authority.numbered_list(1, &[3]), site.authority.numbered_list(2, &[3, 4])];
    let server = serve_after(&site, &[&[newer], &[older]]).await;

    client(site.tls(2), &server).write(0).await.unwrap();
    assert_revoked(site.tls(3), &server).await;
    assert_revoked(site.tls(4), &server).await;
    assert_contains(warnings.text(), &["WARN", "revocations that its files no longer have", "ca.crt"]);
}

#[tokio::test(start_paused = true)]
async fn two_lists_of_an_authority_apply_in_either_order() {
    for numbers in [[1, 2], [2, 1]] {
        let site = Site::new();
        let lists =
            [site.authority.numbered_list(numbers[0], &[3]), site.authority.numbered_list(numbers[1], &[4])];
        let server = serve_after(&site, &[&lists]).await;

        assert_revoked(site.tls(3), &server).await;
        assert_revoked(site.tls(4), &server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_list_ends_a_revocation_without_a_warning() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let [older, newer] = [site.authority.numbered_list(255, &[3]), site.authority.numbered_list(256, &[4])];
    let server = serve_after(&site, &[&[older], &[newer]]).await;

    client(site.tls(3), &server).write(0).await.unwrap();
    assert_eq!(warnings.text(), "");
}

#[tokio::test(start_paused = true)]
async fn a_newer_list_with_a_wrong_signature_ends_no_revocation() {
    let (site, namesake) = (Site::new(), Authority::new("first", None));
    let server = serve_after(&site, &[&[site.authority.list(3)], &[namesake.numbered_list(2, &[4])]]).await;

    assert_revoked(site.tls(3), &server).await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_that_was_undone_by_removing_all_lists_does_not_return() {
    let site = Site::new();
    let [older, newer] = [site.authority.numbered_list(1, &[3]), site.authority.numbered_list(2, &[3, 4])];
    let server = serve_after(&site, &[&[newer], &[], &[older]]).await;

    assert_revoked(site.tls(3), &server).await;
    client(site.tls(4), &server).write(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_list_of_a_removed_root_is_not_missed() {
    let (site, second) = (Site::new(), Authority::new("second", None));
    let warnings = Warnings::capture();
    serve_after(&site, &[&[second.root(), second.list(3)], &[]]).await;

    sleep(HOUR).await;
    assert_eq!(warnings.text(), "");
}
