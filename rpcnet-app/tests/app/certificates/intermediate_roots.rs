//! Roots that have `squad` of the chain `first`, `team`, `squad`. The chain of a peer ends there.

use super::*;

const MISSING_ISSUER: &str = "lack the issuer of an intermediate authority";

fn team_and_squad(site: &Site) -> (Authority, Authority) {
    let team = Authority::new("team", Some(&site.authority));
    let squad = Authority::new("squad", Some(&team));
    (team, squad)
}

#[tokio::test(start_paused = true)]
async fn a_gap_between_two_roots_is_reported_if_a_list_may_revoke_it() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let (_, squad) = team_and_squad(&site);
    site.set_lists(&[squad.root(), site.authority.list(Authority::SERIAL)]);
    site.serve(1).await;

    sleep(SECOND).await;
    assert_contains(warnings.text(), &["WARN", MISSING_ISSUER, "ca.crt"]);
}

#[tokio::test(start_paused = true)]
async fn a_missing_issuer_is_not_reported_if_no_list_can_be_from_above_it() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let (team, squad) = team_and_squad(&site);
    let sibling = Authority::new("sibling", Some(&site.authority));
    let tls = site.tls(1);

    for roots in [
        [team.root(), sibling.root(), squad.root(), team.list(3), sibling.list(3), squad.list(3)].concat(),
        [
            site.authority.root(),
            squad.root(),
            squad.list(3),
            team.root(),
            team.list(3),
            sibling.root(),
            sibling.list(3),
        ]
        .concat(),
    ] {
        fs::write(site.roots(), roots).unwrap();
        tls.reload().unwrap();
    }
    assert_eq!(warnings.text(), "");
}

#[tokio::test(start_paused = true)]
async fn the_list_of_a_missing_issuer_revokes_a_root_before_a_peer_presents_that_issuer() {
    let site = Site::new();
    let (team, squad) = team_and_squad(&site);
    site.set_lists(&[squad.root()]);
    let (server, member) = (site.serve(1).await, site.tls_from(2, &squad));
    let mut entries = client(member.clone(), &server).follow().await.unwrap();

    site.set_lists(&[squad.root(), team.list(Authority::SERIAL)]);
    let end = async { while entries.next().await.unwrap().is_ok() {} };
    tokio::time::timeout(30 * SECOND, end).await.expect("the stream ends");

    assert!(member.is_revoked());
    assert_revoked(site.tls_from(3, &squad), &server).await;
    client(site.tls_from(4, &team), &server).write(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_list_of_an_unknown_namesake_revokes_no_root_whose_issuer_is_known() {
    let (site, namesake) = (Site::new(), Authority::new("first", None));
    let (team, _) = team_and_squad(&site);
    site.set_lists(&[team.root(), namesake.list(Authority::SERIAL)]);
    let server = site.serve(1).await;

    client(site.tls_from(2, &team), &server).write(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_root_stays_valid_while_one_certificate_of_its_issuer_does() {
    for is_renewed_first in [true, false] {
        let site = Site::new();
        let (team, squad) = team_and_squad(&site);
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "team");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(vec![Authority::SERIAL + 1].into());

        let mut teams = [team.root(), params.signed_by(team.0.key(), &site.authority.0).unwrap().pem()];
        teams.rotate_left(is_renewed_first.into());
        site.set_lists(&[teams.concat(), squad.root(), site.authority.list(Authority::SERIAL)]);
        let server = site.serve(1).await;

        let file = site.issue(2, &squad);
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(&squad.root(), "")).unwrap();
        let tls =
            site.settings(&file).underlying_transport(site.network.host([10, 0, 0, 2])).build().unwrap();
        client(tls.clone(), &server).write(0).await.unwrap();

        let list = site.authority.numbered_list(2, &[Authority::SERIAL, Authority::SERIAL + 1]);
        site.set_lists(&[teams.concat(), squad.root(), list]);
        sleep(11 * SECOND).await;
        assert_revoked(tls, &server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_of_an_intermediate_is_missed_unless_only_its_siblings_remain() {
    let site = Site::new();
    let (team, squad) = team_and_squad(&site);
    let (successor, child) =
        (Authority::new("successor", Some(&team)), Authority::new("child", Some(&squad)));

    for (before, after, is_missed) in [
        (successor.root(), successor.root(), false),
        ([team.root(), site.authority.root(), child.root()].concat(), child.root(), true),
        (site.authority.root(), site.authority.root(), true),
    ] {
        // A process logs a finding about one file only once in 10 s.
        let roots = tempfile::NamedTempFile::new().unwrap();
        fs::write(&roots, [squad.root(), squad.list(3), before].concat()).unwrap();
        let tls = Tls::builder().roots(roots.path().to_owned()).build().unwrap();

        let warnings = Warnings::capture();
        fs::write(&roots, after).unwrap();
        tls.reload().unwrap();
        assert_eq!(warnings.text().contains("revoked certificates work again"), is_missed);
    }
}
