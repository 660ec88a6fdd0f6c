//! The parts of the diagnosis that need many calls or a long time. The tests of `rpcnet why` cover the rest with real processes.

use std::time::Duration;

use super::*;

fn member(number: u8, label: &str, state: MemberState) -> Member {
    Member {
        id: Uuid::from_u128(number.into()),
        label: label.to_owned(),
        addr: ([10, 0, 0, number], 7946).into(),
        rpc_addr: Some(([10, 0, 0, number], 7001).into()),
        capacity: None,
        tags: BTreeMap::new(),
        generation: number.into(),
        degraded: false,
        state,
        is_cut_off: false,
    }
}

fn counts(outcomes: &[(&str, &[u64])]) -> CallCounts {
    let outcomes = outcomes.iter().map(|(outcome, buckets)| ((*outcome).to_owned(), buckets.to_vec()));
    CallCounts([("Orders/get".to_owned(), outcomes.collect())].into())
}

fn kinds(evidence: &Evidence) -> Vec<&'static str> {
    diagnose(evidence).iter().map(|problem| problem.kind).collect()
}

#[tokio::test]
async fn a_gateway_counts_as_a_client_of_the_methods_that_it_calls_for_others() {
    let server = rpcnet::Server::builder().register("echo", |bytes| async move { Ok(bytes) });
    let server = server.allow("*", ["tenants/*"]).allow_on_behalf(["gateway"]);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());
    while !handle.is_serving() {
        tokio::task::yield_now().await;
    }

    let clients = ["tenants/*", "gateway"].map(str::to_owned).to_vec();
    assert_eq!(ServerStatus::of(&handle).methods["echo"], Some(clients));
}

#[test]
fn a_summary_has_only_the_calls_between_two_readings() {
    let earlier = counts(&[("OK", &[1_000])]);
    let summary = &counts(&[("OK", &[1_000, 90]), ("INTERNAL", &[0, 0, 10])]).since(&earlier)["Orders/get"];

    assert_eq!((summary.calls(), summary.errors()), (100, 10));
    assert_eq!(summary.quantile(0.45), Some(Duration::from_micros(75)));
    assert_eq!(summary.quantile(1.0), Some(Duration::from_micros(250)));
    assert_eq!(earlier.since(&earlier)["Orders/get"].quantile(0.5), None);
}

#[test]
fn huge_counts_of_another_process_do_not_overflow() {
    let huge = counts(&[("INTERNAL", &[u64::MAX; 40]), ("ABORTED", &[u64::MAX])]);
    let recent_calls = huge.since(&CallCounts::default());

    assert_eq!(recent_calls["Orders/get"].errors(), u64::MAX);
    assert_eq!(kinds(&Evidence { recent_calls, ..Evidence::default() }), ["failing_calls"]);
}

#[test]
fn rare_failures_and_cancelled_calls_are_no_problem() {
    let problems = |outcome, failed, ok| {
        let recent_calls = counts(&[("OK", &[ok]), (outcome, &[failed])]).since(&CallCounts::default());
        kinds(&Evidence { recent_calls, ..Evidence::default() }).len()
    };

    assert_eq!(problems("APP_ERROR", 53, 500), 1);
    assert_eq!(
        [problems("APP_ERROR", 4, 500), problems("APP_ERROR", 2, 0), problems("CANCELLED", 53, 500)],
        [0; 3]
    );
}

/// Returns the evidence of these numbers of calls, each with a method and an outcome.
fn evidence_of(calls: &[(&'static str, &'static str, u64)]) -> Evidence {
    let calls = calls.iter().flat_map(|&(method, outcome, count)| {
        calls_of((method, outcome, 10_000, count)).since(&CallCounts::default())
    });
    Evidence { recent_calls: calls.collect(), ..Evidence::default() }
}

#[test]
fn the_few_failures_of_several_methods_count_together_even_beside_a_healthy_method() {
    let evidence = evidence_of(&[
        ("Orders/get", "DEADLINE_EXCEEDED", 2),
        ("Orders/place", "DEADLINE_EXCEEDED", 1),
        ("Orders/ping", "OK", 100),
    ]);

    assert_eq!(evidence.has_failing_calls(), Some(true));
    assert_eq!(
        diagnose(&evidence)[0].text,
        "fails 100 % of the calls to Orders/get, Orders/place, mostly with DEADLINE_EXCEEDED"
    );
}

#[test]
fn calls_to_unknown_methods_do_not_count_towards_the_failures_of_rare_methods() {
    let evidence = evidence_of(&[
        (rpcnet::metrics::OTHER_METHOD, "UNIMPLEMENTED", 2),
        ("Orders/get", "DEADLINE_EXCEEDED", 1),
    ]);

    assert_eq!(evidence.has_failing_calls(), None);
    assert!(diagnose(&evidence).is_empty());
}

#[test]
fn a_certificate_is_a_warning_when_its_renewal_is_overdue_and_then_an_error() {
    let severity = |(days, is_overdue): (i64, bool)| {
        let server = ServerStatus {
            certificate_seconds_left: Some(days * 86_400),
            is_renewal_overdue: Some(is_overdue),
            ..ServerStatus::default()
        };
        diagnose(&Evidence { server: Some(server), ..Evidence::default() })
            .first()
            .map(|problem| problem.severity)
    };

    assert_eq!(
        [(6, false), (6, true), (-1, true)].map(severity),
        [None, Some(Severity::Warning), Some(Severity::Error)]
    );
}

#[test]
fn a_worker_that_sheds_calls_is_reported_with_its_limit() {
    let text = |outcome| {
        let queue = QueueStatus { limit: Some(8), shed: 50, ..QueueStatus::default() };
        let server =
            ServerStatus { queues: [("Orders/get".to_owned(), queue)].into(), ..ServerStatus::default() };
        let recent_calls = counts(&[("OK", &[50]), (outcome, &[50])]).since(&CallCounts::default());
        diagnose(&Evidence { server: Some(server), recent_calls, ..Evidence::default() }).remove(0).text
    };

    assert_eq!(
        text("RESOURCE_EXHAUSTED"),
        "is overloaded: it fails 50 % of the calls to Orders/get, of which it runs at most 8 at once"
    );
    assert!(!text("INTERNAL").contains("overloaded"));
}

#[test]
fn a_long_queue_is_a_problem_before_any_call_has_failed() {
    let kinds_of = |(limit, queued)| {
        let queue = QueueStatus { limit: Some(limit), queued, ..QueueStatus::default() };
        let server =
            ServerStatus { queues: [("Orders/get".to_owned(), queue)].into(), ..ServerStatus::default() };
        diagnose(&Evidence { server: Some(server), ..Evidence::default() }).len()
    };
    assert_eq!([(2, 120), (2, 7), (100, 120)].map(kinds_of), [1, 0, 0]);
}

#[test]
fn a_status_can_have_unknown_fields() {
    let status = ServerStatus { running: 3, ..ServerStatus::default() };
    let known = rpcnet::Codec::Json.encode(&status).unwrap();

    let json = [known.strip_suffix(b"}").unwrap(), br#","later":1}"#].concat();
    assert_eq!(rpcnet::Codec::Json.decode::<ServerStatus>(&json).unwrap(), status);
}

#[test]
fn a_worker_that_is_shutting_down_needs_no_open_port() {
    let mut worker = member(1, "bank", MemberState::Alive);
    worker.tags =
        [DRAINING_TAG, crate::base::LEAVING_TAG].map(|tag| (tag.to_owned(), "yes".to_owned())).into();

    let probe = Some(Probe::ConnectFailed { error: "closed during the handshake".to_owned(), port: None });
    assert_eq!(kinds(&Evidence { member: Some(worker), probe, ..Evidence::default() }), ["draining"]);
}

#[test]
fn a_full_store_is_a_problem() {
    let full = super::FullStore {
        setting: "bytes_max".into(),
        fill: 1.0,
        oldest_response_seconds: 81,
        window_seconds: 300,
    };
    let server = ServerStatus { full_store: Some(full), ..ServerStatus::default() };
    assert_eq!(kinds(&Evidence { server: Some(server), ..Evidence::default() }), ["full_store"]);
}

#[test]
fn a_failing_store_is_a_problem() {
    let server = ServerStatus { is_store_failing: true, ..ServerStatus::default() };
    assert_eq!(kinds(&Evidence { server: Some(server), ..Evidence::default() }), ["store"]);
}

#[test]
fn a_failed_worker_has_no_further_problems() {
    let view = ClientView { connect_error: Some("connection refused".into()), ..ClientView::default() };
    let mut evidence = Evidence { clients: vec![("shop".into(), view)], ..Evidence::default() };

    evidence.member = Some(member(1, "a", MemberState::Alive));
    assert_eq!(kinds(&evidence), ["unreachable"]);
    evidence.member = Some(member(1, "a", MemberState::Failed));
    assert_eq!(kinds(&evidence), ["failed"]);
    evidence.member = Some(Member { is_cut_off: true, ..member(1, "a", MemberState::Failed) });
    assert_eq!(kinds(&evidence), ["partition"]);
}

#[test]
fn only_a_later_process_with_the_same_label_or_address_replaces_a_member() {
    use MemberState::{Alive, Failed};

    let same_address = Member { addr: member(3, "", Failed).addr, ..member(4, "", Alive) };
    let mut members =
        vec![member(1, "a", Failed), member(2, "a", Alive), member(3, "", Failed), same_address];
    members.extend([
        member(5, "b", Alive),
        member(6, "b", Failed),
        member(7, "", Failed),
        member(8, "", Alive),
    ]);
    remove_replaced(&mut members);

    assert_eq!(Vec::from_iter(members.iter().map(|member| member.generation)), [2, 4, 5, 6, 7, 8]);
}

#[cfg(feature = "testkit")]
#[tokio::test(start_paused = true)]
async fn both_sides_report_the_other_one_as_cut_off_until_the_partition_heals() {
    let cluster = crate::testkit::TestCluster::new(1);
    let mut nodes = Vec::new();
    for label in ["a", "b", "c", "d", "e"] {
        nodes.push(cluster.node(label).start().await);
    }
    cluster.converged().await;
    tokio::time::sleep(Duration::from_secs(30)).await;

    let cut_off = async |index: usize| {
        let members = nodes[index].membership().member_reports().await;
        let mut labels =
            Vec::from_iter(members.into_iter().filter(|member| member.is_cut_off).map(|member| member.label));
        labels.sort();
        labels.concat()
    };

    cluster.partition(&[&nodes[0], &nodes[1]], &[&nodes[2], &nodes[3], &nodes[4]]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!([cut_off(0).await, cut_off(4).await], ["cde", "ab"]);

    cluster.heal();
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!([cut_off(0).await, cut_off(4).await], ["", ""]);
}

#[test]
fn a_quantile_is_shown_as_its_bucket() {
    let range = |millis| {
        let calls = calls_of(("Orders/get", "OK", millis, 1)).since(&CallCounts::default());
        calls["Orders/get"].quantile_range(0.5).unwrap()
    };
    assert_eq!(
        [0, 1, 6_000, 10_001, 31_000].map(range),
        ["0–50 µs", "0.5–1 ms", "5–10 s", "10–30 s", "over 30 s"]
    );
}

/// A method, an outcome, the duration of each call in milliseconds, and the number of calls.
type Calls = (&'static str, &'static str, u64, u64);

fn calls_of((method, outcome, millis, count): Calls) -> CallCounts {
    let bounds = rpcnet::metrics::BUCKET_BOUNDS_MICROS;
    let mut buckets = vec![0; bounds.len() + 1];
    buckets[bounds.partition_point(|bound| *bound < millis * 1_000)] = count;
    buckets.push(count.saturating_mul(millis * 1_000));

    CallCounts([(method.to_owned(), [(outcome.to_owned(), buckets)].into())].into())
}

/// Returns the states in the tree of `Web`. Each worker serves the first calls, and its handler makes the second ones.
fn states(workers: &[(Calls, Calls)]) -> Vec<MethodState> {
    let mut survey = Survey::default();
    for (number, &(served, sent)) in workers.iter().enumerate() {
        let status = ServerStatus {
            methods: [(served.0.to_owned(), None)].into(),
            calls: calls_of(served),
            sent: [(served.0.to_owned(), calls_of(sent))].into(),
            ..ServerStatus::default()
        };
        survey.record(
            [ServerStatus::default(), status].map(|status| (Uuid::nil(), number.to_string(), status)),
        );
    }
    survey.tree(Some("Web")).methods.iter().map(|row| row.state).collect()
}

#[test]
fn a_callee_is_blamed_only_for_most_of_the_errors_or_of_the_time() {
    use MethodState::{Affected, Cause, Healthy, NotMeasured};

    let with = |own, outcome, millis, count| {
        states(&[(("Web/order", own, 10_001, 100), ("Stock/get", outcome, millis, count))])
    };
    assert_eq!(with("APP_ERROR", "APP_ERROR", 4, 100), [Affected, Cause]);
    assert_eq!(with("APP_ERROR", "APP_ERROR", 4, 10), [Cause, Cause]);
    assert_eq!(with("APP_ERROR", "OK", 9_000, 100), [Cause, Healthy]);
    assert_eq!(with("DEADLINE_EXCEEDED", "OK", 3_000, 100), [Cause, Healthy]);
    assert_eq!(with("DEADLINE_EXCEEDED", "DEADLINE_EXCEEDED", 9_990, 100), [Affected, Cause]);
    assert_eq!(with("DEADLINE_EXCEEDED", "OK", 200, 5_000), [Affected, Cause]);
    assert_eq!(with("OK", "OK", 9_000, 100), [Healthy, Healthy]);
    assert_eq!(with("OK", "APP_ERROR", 4, 2), [Healthy, NotMeasured]);
    assert_eq!(with("CANCELLED", "CANCELLED", 9_990, 100), [Affected, Cause]);
    assert_eq!(with("APP_ERROR", "CANCELLED", 9_990, 100), [Affected, Cause]);

    let hanging = (("Web/order", "DEADLINE_EXCEEDED", 1_000, 10), ("Stock/get", "OK", 10, 10));
    let working = (("Web/order", "OK", 900, 1_000), ("Stock/get", "OK", 800, 1_000));
    assert_eq!(states(&[hanging, working]), [Cause, Healthy]);

    let fan_out = ["Stock/get", "Tax/get", "Users/get"]
        .map(|callee| (("Web/order", "APP_ERROR", 9, 30), (callee, "APP_ERROR", 4, 30)));
    assert_eq!(states(&fan_out), [Affected, Cause, Cause, Cause]);
}

#[test]
fn a_healthy_method_below_the_service_has_a_warning_for_its_ejected_worker() {
    let ejection = MethodEjection { method: "Stock/get".into(), code: "NO_RESPONSE".into(), error: None };
    let status = ServerStatus {
        methods: [("Web/order".to_owned(), None)].into(),
        calls: calls_of(("Web/order", "OK", 9, 100)),
        sent: [("Web/order".to_owned(), calls_of(("Stock/get", "OK", 4, 100)))].into(),
        ejected: vec![("stock-2".to_owned(), ejection)],
        ..ServerStatus::default()
    };

    let mut survey = Survey::default();
    survey.record([ServerStatus::default(), status].map(|status| (Uuid::nil(), "web-1".to_owned(), status)));

    let answer = survey.tree(Some("Web")).to_string();
    let warning = "warning: stock-2 is ejected for Stock/get by web-1: NO_RESPONSE\n  fix: find out what its handler waits for";
    assert!(answer.contains("Stock/get  healthy") && answer.contains(warning), "{answer}");
    assert!(survey.tree(Some("Tax")).causes.is_empty());
}

#[test]
fn methods_that_call_each_other_still_have_a_cause() {
    let [web, stock] = ["Web/order", "Stock/get"].map(|method| (method, "APP_ERROR", 4, u64::MAX));
    assert_eq!(states(&[(web, stock), (stock, web)]), [MethodState::Cause; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_service_without_calls_is_not_measured() {
    let answer = Survey::follow("Web", || async { Vec::new() }).await.to_string();
    assert!(answer.contains("Not measured"), "{answer}");
}

/// Returns the answer for `Web` and the seconds until it, if each reading has this report.
async fn follow(status: ServerStatus) -> (String, u64) {
    let status = ServerStatus { methods: [("Web/order".to_owned(), None)].into(), ..status };
    let read = || async { vec![(Uuid::nil(), "web-1".to_owned(), status.clone())] };

    let started_at = tokio::time::Instant::now();
    (Survey::follow("Web", read).await.to_string(), started_at.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn only_running_calls_make_the_survey_wait_for_its_window() {
    let (answer, seconds) = follow(ServerStatus::default()).await;
    assert!(answer.contains("no call is arriving") && seconds == 2, "{seconds}: {answer}");

    let (answer, seconds) = follow(ServerStatus { running: 1, ..ServerStatus::default() }).await;
    assert!(answer.contains("too few calls have ended") && seconds == 10, "{seconds}: {answer}");
}

#[tokio::test(start_paused = true)]
async fn a_failing_store_needs_no_call_to_show() {
    let (answer, seconds) = follow(ServerStatus { is_store_failing: true, ..ServerStatus::default() }).await;
    assert!(answer.contains("error: web-1 cannot use its store") && seconds == 1, "{seconds}: {answer}");
}

#[test]
fn a_failing_store_comes_before_the_timeouts_that_it_causes() {
    let status = ServerStatus {
        methods: [("Web/order".to_owned(), None)].into(),
        calls: calls_of(("Web/order", "DEADLINE_EXCEEDED", 1_000, 10)),
        is_store_failing: true,
        ..ServerStatus::default()
    };
    let recent_calls = status.calls.since(&CallCounts::default());
    let of_worker = diagnose(&Evidence { server: Some(status.clone()), recent_calls, ..Evidence::default() });

    let mut survey = Survey::default();
    survey.record([ServerStatus::default(), status].map(|status| (Uuid::nil(), "web-1".to_owned(), status)));
    let of_service = survey.tree(Some("Web")).causes.into_iter().map(|cause| cause.problem).collect();

    for problems in [of_worker, of_service] {
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| problem.kind)), ["store", "failing_calls"]);
        assert!(problems.iter().all(|problem| problem.fix.starts_with("repair its store")), "{problems:?}");
    }
}

#[test]
fn short_nested_calls_do_not_explain_rare_timeouts() {
    let summary = |outcome, millis, count| {
        calls_of(("a", outcome, millis, count)).since(&CallCounts::default())["a"].clone()
    };
    let own = CallSummary::total(&[summary("DEADLINE_EXCEEDED", 1_000, 6), summary("OK", 101, 94)]);

    assert!(!own.can_time_out_in(&summary("OK", 100, 94)));
    assert!(own.can_time_out_in(&summary("DEADLINE_EXCEEDED", 990, 6)));
}

#[test]
fn a_worker_that_has_left_can_have_been_killed_in_its_drain() {
    let evidence = Evidence { member: Some(member(1, "shop-1", MemberState::Left)), ..Evidence::default() };
    assert!(diagnose(&evidence)[0].text.ends_with("after a graceful shutdown, or was killed during one"));
}

#[tokio::test]
async fn the_page_keeps_an_idle_method_only_if_it_leads_to_calls() {
    let report = |count: u64| {
        let calls = |methods: &[(&str, u64)]| {
            CallCounts(
                methods
                    .iter()
                    .map(|(name, count)| ((*name).into(), [("OK".into(), vec![*count])].into()))
                    .collect(),
            )
        };
        let sent = [
            ("Web/order", calls(&[("Mail/send", 1), ("Stock/get", count)])),
            ("Web/refund", calls(&[("Mail/send", 1)])),
        ];

        ServerStatus {
            methods: sent.iter().map(|(name, _)| ((*name).into(), None)).collect(),
            calls: calls(&[("Web/order", 1), ("Web/refund", 1)]),
            sent: sent.map(|(name, calls)| (name.into(), calls)).into(),
            ..ServerStatus::default()
        }
    };
    let mut survey = Survey::default();
    survey.record([1, 2].map(|count| (Uuid::nil(), "web".to_owned(), report(count))));

    let mut tree = survey.tree(None);
    assert_eq!(tree.methods.len(), 5);
    tree.remove_idle_methods();
    assert_eq!(Vec::from_iter(tree.methods.iter().map(|row| &*row.method)), ["Web/order", "Stock/get"]);
}
