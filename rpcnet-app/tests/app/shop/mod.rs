//! The log of the example `shop`, while it is healthy and after a fault.
//!
//! Each run is a process, because the metrics belong to the process, and other tests have methods with the same names.

mod faults;
#[path = "../../../../examples/src/bin/shop/services.rs"]
mod services;
#[path = "../../../../examples/src/bin/shop/suggestions.rs"]
mod suggestions;
mod system;
mod tracking;

use std::{env, process::Command, time::Duration};

use rpcnet_app::testkit::TestCluster;
use tokio::time::sleep;

use self::{faults::Fault, system::Shop};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The line between the start of the processes and the first call.
const OPENED: &str = "# the shop is open";

/// The line before a fault or a deployment.
const CHANGED: &str = "# the change begins";

/// Runs the shop, and prints its log. `SHOP_RUN` has the minutes before a change, the change, and the minutes from its start on. The change
/// is a [`Fault`], or `deploy:` with a list of tiers. With `SHOP_SCRAPE`, it also prints the metrics, for `test_alerts.py`.
#[tokio::test(start_paused = true)]
#[ignore = "other tests start it as a process"]
async fn as_child_process() {
    let Ok(run) = env::var("SHOP_RUN") else { return };
    let [before, change, after] = Vec::from_iter(run.split(' ')).try_into().unwrap();
    let [before, after] = [before, after].map(|minutes| minutes.parse::<u32>().unwrap() * MINUTE);

    let shop = Shop::start(TestCluster::new(7)).await;
    println!("{OPENED}");
    shop.open();

    let script = async {
        sleep(before).await;
        println!("{CHANGED}");
        let apply = async {
            match change.strip_prefix("deploy:") {
                Some(tiers) => shop.deploy(tiers).await,
                None => Fault::named(change).plant(&shop).await,
            }
        };
        tokio::join!(apply, sleep(after));
    };
    tokio::select! {
        biased;
        () = script => {}
        () = shop.print_metrics(), if env::var_os("SHOP_SCRAPE").is_some() => {}
    }

    // The end of the runtime would cancel the running calls, which then log.
    std::process::exit(0);
}

/// Returns the lines of all processes at the default level of an app, before and after the change.
fn run(minutes_before: u32, change: &str, minutes_after: u32) -> [Vec<String>; 2] {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["shop::as_child_process", "--exact", "--ignored", "--nocapture"]).env_clear();
    command.env("RUST_LOG", "info").env("SHOP_RUN", format!("{minutes_before} {change} {minutes_after}"));

    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let log = String::from_utf8(output.stdout).unwrap();
    let (before, after) = log.split_once(OPENED).unwrap().1.split_once(CHANGED).unwrap();

    // The test harness reports a long test.
    let is_logged = |line: &&str| !line.starts_with("test shop::");
    [before, after].map(|part| part.trim().lines().filter(is_logged).map(str::to_owned).collect())
}

#[test]
fn an_hour_with_errors_long_polls_and_a_deployment_has_at_most_100_lines() {
    let lines = run(30, "deploy:checkout", 30).concat();
    println!("{} lines", lines.len());

    let log = lines.join("\n");
    assert!(lines.len() <= 100, "{log}");
    crate::support::assert_contains(log, &["the card was declined", "Tracking/wait", "worker has stopped"]);
}

#[test]
fn each_fault_has_a_new_line_within_a_minute_although_the_steady_errors_have_backed_off() {
    for (fault, parts) in Fault::LINES {
        let [before, after] = run(3, &format!("{fault:?}"), 1);
        let has_line =
            |lines: &[String]| lines.iter().any(|line| parts.iter().all(|part| line.contains(part)));

        assert!(!has_line(&before) && has_line(&after), "{fault:?}: {before:#?} {after:#?}");
    }
}
