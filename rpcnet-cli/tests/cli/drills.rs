//! Breaks one tier of a chain of services, and looks for the cause in `why`, `top` and the logs.

use std::{fs, time::Instant};

#[cfg(unix)]
use rpcnet_postgres::test_server::TestPostgres;

use crate::test_cluster::{Output, Running, TestCluster, TestNode};

const TIERS: [&str; 4] = ["shipping-1", "currency-1", "checkout-1", "web-1"];

struct Shop {
    nodes: Vec<TestNode>,
    cluster: TestCluster,
    started_at: Instant,
}

impl Shop {
    fn start(fault: &str, store: Option<String>) -> Self {
        let mut shop = Self { nodes: Vec::new(), cluster: TestCluster::new(), started_at: Instant::now() };
        for label in TIERS {
            shop.add(label, fault, store.as_ref().filter(|_| label == "checkout-1"));
        }
        shop.cluster.wait_for(&["top", "-n", "1", "--interval", "200ms"], &["      └▶ Currency/convert"]);
        shop
    }

    fn add(&mut self, label: &str, fault: &str, store: Option<&String>) {
        let log = fs::File::create(self.cluster.secrets.path().join(label)).unwrap();
        self.nodes.push(self.cluster.start_with(label, &format!("tier {fault}"), |command| {
            command.stderr(log).env_remove("RUST_LOG").envs(store.map(|url| ("RPCNET_STORE", url)))
        }));
    }

    /// Returns the warnings and errors of a process that contain `text`.
    fn warnings(&self, label: &str, text: &str) -> Vec<String> {
        let log = fs::read_to_string(self.cluster.secrets.path().join(label)).unwrap();
        assert!(!log.contains(['\x1b', '\r', '\u{202e}']), "{log:?}");

        let warnings = log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR "));
        warnings.filter(|line| line.contains(text)).map(str::to_owned).collect()
    }

    /// Returns how often one warning can have been logged.
    fn repeats_max(&self) -> usize {
        1 + self.started_at.elapsed().as_secs() as usize / 10
    }

    /// Checks that a command reports exactly one error, and prints these texts.
    #[track_caller]
    fn assert_one_cause(&self, arguments: &[&str], texts: &[&str]) {
        let output = self.cluster.run(arguments);
        println!("{}", output.stdout);
        output.expect(i32::from(arguments[0] == "why"), texts);
        assert_eq!(output.stdout.matches("error: ").count(), 1);
    }
}

#[test]
fn errors_lead_to_the_deepest_tier_in_why_top_and_each_log() {
    let mut shop = Shop::start("errors", None);

    let cause = "error: currency-1 fails 100 % of the calls to Currency/convert";
    let texts = [cause, "Checkout/place  affected", "Shipping/zones  healthy"];
    shop.assert_one_cause(&["why", "Checkout"], &texts);
    shop.assert_one_cause(&["why", "Web/order"], &texts);
    shop.assert_one_cause(&["top", "-n", "1"], &[cause, "Web/order  affected", "checkout-1  failing"]);
    shop.cluster.run(&["why", "Checkout/plaec"]).expect(2, &["`rpcnet services` lists"]);

    let source = format!("began_in=\"Currency/convert on currency-1 at {}\"", shop.nodes[1].rpc);
    for label in TIERS {
        let lines = shop.warnings(label, "connection refused");
        assert!((1..=shop.repeats_max()).contains(&lines.len()), "{label}: {lines:#?}");
        assert!(lines[0].contains("handler returned an error") && lines[0].contains(&source), "{lines:#?}");
    }
    assert!(shop.warnings("web-1", "a worker returned an error").concat().contains(&source));

    shop.add("web-2", "asks why", None);
    shop.nodes[4].process.wait_for_line(|line| line.starts_with(cause));
}

#[test]
fn why_names_an_ejected_worker_although_the_other_one_serves_all_calls() {
    let mut shop = Shop::start("errors", None);
    shop.add("currency-2", "none", None);

    let texts =
        ["Checkout/place  healthy", "currency-1 is ejected for Currency/convert by shipping-1: APP_ERROR"];
    shop.cluster.wait_for(&["why", "Checkout"], &texts).expect(1, &["No measured method fails"]);
}

#[test]
fn a_program_can_keep_the_texts_of_errors_out_of_its_log() {
    let shop = Shop::start("hidden errors", None);
    shop.cluster.run(&["call", "Web/order"]).expect(1, &["connection refused"]);

    for label in TIERS {
        assert_eq!(shop.warnings(label, "connection refused"), [""; 0]);
        assert!(!shop.warnings(label, "Currency/convert on currency-1").is_empty());
    }
}

#[test]
fn a_passed_deadline_is_a_failure_of_the_deepest_tier() {
    let shop = Shop::start("timeouts", None);

    let texts = ["error: currency-1 fails", "to Currency/convert, mostly with DEADLINE_EXCEEDED"];

    // The cancel of shipping races with the deadline at currency. On a busy machine, it can win for most calls of one measurement.
    for (name, texts) in [("Checkout", texts), ("currency-1", [texts[1], "✗ calls"])] {
        let output = shop.cluster.wait_for(&["why", name], &texts);
        assert_eq!(output.expect(1, &[]).stdout.matches("error: ").count(), 1);
    }
}

#[test]
fn the_errors_of_the_methods_of_rpcnet_are_not_logged() {
    let shop = Shop::start("own errors", None);
    shop.cluster.run(&["call", "Web/order"]).expect(1, &["this node is leaving"]);
    assert_eq!(TIERS.map(|label| shop.warnings(label, "method=\"rpcnet.")).concat(), [""; 0]);
}

#[test]
fn a_new_overload_is_the_cause_before_calls_fail() {
    let shop = Shop::start("slots", None);
    for name in ["Web", "currency-1"] {
        shop.cluster.run(&["why", name]).expect(1, &["currency-1 is ", "runs at most 1 at once"]);
    }
}

#[test]
fn replayed_errors_do_not_make_their_method_a_cause() {
    let shop = Shop::start("repeated errors", None);
    for command in [&["why", "Web"][..], &["top", "-n", "1"]] {
        shop.assert_one_cause(command, &["error: currency-1 fails", "Checkout/place  affected"]);
    }
}

#[test]
fn replayed_responses_do_not_shorten_the_median() {
    let shop = Shop::start("repeated slow", None);
    let output = shop.cluster.run(&["why", "Checkout"]).stdout;
    assert!(output.lines().next().unwrap().contains("median 1–2.5 s"), "{output}");
}

/// The calls of the keyed checkout do not inherit its deadline, and succeed.
#[test]
fn a_slow_tier_is_the_cause_although_it_fails_no_call() {
    let shop = Shop::start("slow", None);

    shop.assert_one_cause(
        &["why", "Web"],
        &["error: currency-1 takes 1–2.5 s for calls to Currency/convert"],
    );
    shop.cluster.run(&["why", "Shipping"]).expect(0, &["Most time is spent in Currency/convert"]);
}

#[test]
fn a_tier_without_workers_is_the_cause() {
    let mut shop = Shop::start("none", None);
    drop(shop.nodes.remove(1));

    shop.cluster.wait_for(&["why", "Web"], &["Currency/convert  cause", "currency-1 has failed"]);
}

#[cfg(unix)]
#[test]
#[ignore = "needs PostgreSQL"]
fn an_outage_of_the_store_logs_a_few_lines_with_the_cause_first() {
    let mut postgres = TestPostgres::spawn_with(&["fsync=on"]);
    let mut shop = Shop::start("none", Some(postgres.url()));
    shop.add("checkout-2", "none", Some(&postgres.url()));

    postgres.crash();
    shop.cluster.wait_for(&["why", "Web"], &["Checkout/place  cause", "fix: repair its store"]);
    std::thread::sleep(std::time::Duration::from_secs(2));

    let output = shop.cluster.run(&["call", "Checkout/place"]);
    let (before, after) = output.stderr.split_once("the request store is unavailable").expect(&output.stderr);
    assert!(
        !before.contains("attempts") && !before.contains("retried") && !after.contains("store is"),
        "{output:?}"
    );

    for label in ["checkout-1", "checkout-2", "web-1"] {
        let lines = shop.warnings(label, "");
        println!("{output:?} {lines:#?}");
        assert!(lines.len() <= 8 * shop.repeats_max());
    }
}

#[test]
fn why_and_the_end_of_top_cause_no_warning() {
    let mut shop = Shop::start("none", None);
    shop.add("currency-2", "private reports", None);
    let log = fs::File::create(shop.cluster.secrets.path().join("reports")).unwrap();
    let _starting = shop.cluster.start_with("reports", "starting app", |command| command.stderr(log));

    let labels = TIERS.into_iter().chain(["currency-2", "reports"]);
    let warnings = || Vec::from_iter(labels.clone().flat_map(|label| shop.warnings(label, "")));
    let before = warnings();

    // A caller has no gossip key.
    for (folder, name) in [("client", "web-1"), ("caller", "web-1")] {
        let mut why = shop.cluster.command(&["why", name, "--seeds", &shop.nodes[0].rpc]);
        Output::of(why.env("RPCNET_SECURITY", shop.cluster.security_file(folder))).expect(0, &[]);
    }
    Running::start(&mut shop.cluster.command(&["top", "--interval", "100ms"]))
        .wait_for_line(|line| line.contains("P99"));

    shop.cluster.run(&["why", "Currency"]).expect(0, &["currency-2 is not measured"]);
    assert_eq!(warnings(), before);
}
