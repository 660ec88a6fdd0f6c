//! The log of a process whose certificate expires. Certificates follow the real clock.

use super::*;

#[tokio::test]
async fn a_worker_and_a_caller_warn_before_the_end_and_log_an_error_after_it() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let tls = |process, left| {
        let file = site.issue_until(process, &site.authority, SystemTime::now() + left);
        site.settings(&file).reload_interval(SECOND / 10).build().unwrap()
    };
    let lines = |process: u8| warnings.lines_with(&format!("spiffe://site/{process}"));

    let worker = tls(31, 10 * SECOND);
    let server = serve(worker.clone(), ANY_PORT).await;
    let [overdue, fresh] = [tls(32, 4 * HOUR), tls(33, 6 * HOUR)];
    client(overdue.clone(), &server).write(0).await.unwrap();
    let caller = client(fresh.clone(), &server);
    caller.write(0).await.unwrap();

    wait_until(async || lines(31).len() == 2).await;
    assert_contains(&lines(31)[0], &["WARN", "expires in"]);
    assert_contains(&lines(31)[1], &["ERROR", "has an expired certificate"]);
    assert_contains(lines(32).concat(), &["WARN", "expires in 3 h"]);
    assert_eq!(lines(33), [""; 0]);

    // A change of the roots does not end a connection that has outlived its certificate.
    site.set_lists(&[site.authority.list(99)]);
    fresh.reload().unwrap();
    for _ in 0..3 {
        caller.write(10).await.unwrap();
    }
}
