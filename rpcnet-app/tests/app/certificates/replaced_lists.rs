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

const KEPT: &str = "revocations that its files no longer have";
const REMOVED: &str = "revoked certificates work again";

/// Returns a list in DER with an optional number, and the number of its base if it is a delta list. rcgen creates neither kind.
///
/// Its algorithm is unknown, so the name of the site's authority decides.
fn raw_list(day: u8, number: Option<u8>, base: Option<u8>, process: u8) -> Vec<u8> {
    fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let value = parts.concat();
        [vec![tag, value.len().try_into().unwrap()], value].concat()
    }
    let extension = |identifier, value: Option<u8>| {
        value.map(|value| tagged(0x30, &[&[6, 3, 85, 29, identifier, 4, 3, 2, 1, value]])).unwrap_or_default()
    };

    let name =
        tagged(0x30, &[&tagged(0x31, &[&tagged(0x30, &[&[6, 3, 85, 4, 3], &tagged(12, &[b"first"])])])]);
    let time = tagged(0x17, &[format!("2001{day:02}000000Z").as_bytes()]);
    let entries = tagged(0x30, &[&tagged(0x30, &[&[2, 1, process], &time])]);
    let extensions = tagged(0xa0, &[&tagged(0x30, &[&extension(20, number), &extension(27, base)])]);

    let content = tagged(0x30, &[&[0x30, 0], &name, &time, &entries, &extensions]);
    tagged(0x30, &[&content, &[0x30, 0, 3, 1, 0]])
}

/// Replaces the lists of a server. Returns whether it still rejects process 3, and its warnings.
async fn replace_raw(earlier: &[Vec<u8>], later: &[Vec<u8>]) -> (bool, String) {
    let (site, warnings) = (Site::new(), Warnings::capture());
    site.append_to_root(&[&earlier.concat()]);
    let tls = site.tls(1);
    let server = serve(tls.clone(), "10.0.0.1:7001").await;
    assert_revoked(site.tls(3), &server).await;

    site.append_to_root(&[&later.concat()]);
    tls.reload().unwrap();
    (client(site.tls(3), &server).write(0).await.is_err(), warnings.text())
}

#[tokio::test(start_paused = true)]
async fn a_later_list_ends_a_revocation_only_if_both_have_a_number_or_neither() {
    for (earlier, later, is_kept) in [(Some(1), None, true), (None, Some(1), true), (None, None, false)] {
        let (is_revoked, warnings) =
            replace_raw(&[raw_list(1, earlier, None, 3)], &[raw_list(2, later, None, 4)]).await;
        assert_eq!((is_revoked, warnings.contains(KEPT)), (is_kept, is_kept), "{earlier:?} {later:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_delta_list_ends_a_revocation_only_with_its_base() {
    let full = |number| raw_list(number, Some(number), None, 9);
    let delta = |number, base, process| raw_list(number, Some(number), Some(base), process);

    for (later, is_kept) in [
        (vec![full(1), delta(4, 3, 4)], true),
        (vec![full(1), delta(4, 1, 4)], false),
        (vec![full(3), delta(4, 3, 4)], false),
    ] {
        let (is_revoked, warnings) = replace_raw(&[full(1), delta(2, 1, 3)], &later).await;
        assert_eq!((is_revoked, warnings.contains(KEPT)), (is_kept, is_kept), "{later:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_of_an_intermediate_is_missed_although_no_peer_has_presented_it() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let team = Authority::new("team", Some(&site.authority));
    serve_after(&site, &[&[team.list(3)], &[]]).await;

    assert_contains(warnings.text(), &[REMOVED]);
}

#[tokio::test(start_paused = true)]
async fn the_list_of_an_intermediate_is_missed_when_both_leave_the_roots() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let team = Authority::new("team", Some(&site.authority));
    serve_after(&site, &[&[team.root(), team.list(3)], &[]]).await;

    assert_contains(warnings.text(), &[REMOVED]);
}

#[tokio::test(start_paused = true)]
async fn a_list_is_not_missed_when_its_intermediate_joins_the_roots() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let team = Authority::new("team", Some(&site.authority));
    serve_after(&site, &[&[team.list(3)], &[team.root(), team.list(3)]]).await;

    let warnings = warnings.text();
    assert!(!warnings.contains(KEPT) && !warnings.contains(REMOVED), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn the_warning_ends_when_the_list_of_an_intermediate_is_restored() {
    let site = Site::new();
    let team = Authority::new("team", Some(&site.authority));
    site.set_lists(&[team.list(3)]);
    let tls = site.tls(1);
    let server = serve(tls.clone(), "10.0.0.1:7001").await;
    client(site.tls_from(2, &team), &server).write(0).await.unwrap();

    // The log has no line for the end of a problem, and other tests have problems with their own folders.
    let folder = site.folder.path().file_name().unwrap().to_str().unwrap();
    let problems_with = |lists: &[String]| {
        site.set_lists(lists);
        tls.reload().unwrap();

        let problems = rpcnet::transport::tls::problems_in_use().into_iter();
        String::from_iter(problems.map(|problem| format!("{problem:?}")).filter(|text| text.contains(folder)))
    };

    assert_contains(problems_with(&[]), &[REMOVED]);
    assert_eq!(problems_with(&[team.list(3)]), "");
}
