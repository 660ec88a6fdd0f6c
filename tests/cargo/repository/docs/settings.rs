//! Compares the settings in the book with the code.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rpcnet::{CacheLimits, CallOptions, Channel, Limits, Server, transport::tls::Tls};
use rpcnet_cluster::{
    CircuitBreaker, ClusterMembership, Ejection, Resilience, ResilientClient, membership::MembershipConfig,
};
use rpcnet_tests::repository::{assert_no_violations, library_sources, read_file};

use super::markdown::{column, page, pages, section};

/// The types on the page of settings, with their methods that are not settings.
const TYPES: [(&str, &[&str]); 18] = [
    ("ServerBuilder", &[]),
    ("Limits", &[]),
    ("CacheLimits", &["with_window"]),
    ("RedisSettings", &[]),
    ("PostgresSettings", &[]),
    (
        "ChannelBuilder",
        &["skip_starting_server", "own_server", "cluster_request_ids", "optional_cluster_name"],
    ),
    ("CallOptions", &["new", "or", "origin", "parent", "resume_mark", "routed"]),
    ("ResilientClient", &["new", "with_own_budgets"]),
    ("Resilience", &[]),
    ("CircuitBreakerBuilder", &[]),
    ("Balancer", &["new", "custom", "own_server"]),
    ("Ejection", &[]),
    ("TlsBuilder", &["development"]),
    ("QuicBuilder", &[]),
    ("ClusterMembershipBuilder", &["starting", "without_gossip"]),
    ("MembershipConfig", &["new", "requires_reconciliation"]),
    ("Leases", &["new"]),
    ("HttpServerBuilder", &[]),
];

/// Returns the settings in the table of a type, with their defaults.
fn listed_defaults(type_name: &str) -> BTreeMap<String, String> {
    let page = page("reference/settings.md");

    let mut defaults = BTreeMap::new();
    for (names, default) in column(section(&page, &format!("`{type_name}`")), "default") {
        for name in names.split(", ") {
            defaults.insert(name.trim_matches('`').to_owned(), normalize_value(default));
        }
    }
    defaults
}

/// Returns the public fields of a type, and its public methods that return the type itself.
///
/// Relies on the layout of rustfmt: only the closing brace of the type or `impl` starts a line.
fn settings_in_source(type_name: &str, code: &str) -> BTreeSet<String> {
    let bodies = |header: String| {
        let starts = code.match_indices(&header).map(|(start, _)| &code[start..]);
        starts.filter_map(|rest| rest.split("\n}").next()).collect::<String>()
    };

    let definition = bodies(format!("\npub struct {type_name} {{"));
    let fields = definition.split("\n    pub ").skip(1).filter_map(|field| field.split(':').next());

    let impls = bodies(format!("\nimpl {type_name} {{"));
    let signatures = impls.split("\n    pub fn ").skip(1).filter_map(|function| function.split('{').next());
    let setters = signatures.filter(|text| text.contains("-> Self") || text.contains("-> Result<Self"));
    let methods = setters.filter_map(|signature| signature.split(['(', '<']).next());

    fields.chain(methods).map(str::to_owned).collect()
}

/// Returns the number or duration in a field of a `Debug` text.
fn debug_value<'a>(debug: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = debug.split_once(&format!(" {name}: "))?;
    let value = rest.split([',', ' ', '}']).next()?;
    value.starts_with(|c: char| c.is_ascii_digit()).then(|| value.trim_end_matches(".0"))
}

/// Converts values such as `16 MiB`, `1 000`, `5 min` and `1.5 s` to the format of `Debug`.
fn normalize_value(text: &str) -> String {
    let text = text.replace([' ', '`'], "");
    let units = [
        ("KiB", 1 << 10, ""),
        ("MiB", 1 << 20, ""),
        ("GiB", 1 << 30, ""),
        ("min", 60, "s"),
        ("h", 3600, "s"),
    ];

    let converted = units.into_iter().find_map(|(unit, factor, base_unit)| {
        let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
        Some(format!("{}{base_unit}", number * factor))
    });
    converted.unwrap_or(text)
}

#[test]
fn the_book_lists_all_settings() {
    let code: String = library_sources().into_iter().map(|file| file.text).collect();

    for (type_name, others) in TYPES {
        let mut expected = settings_in_source(type_name, &code);
        assert!(expected.len() > 1, "{type_name}: {expected:?}");
        for other in others {
            assert!(expected.remove(*other), "{type_name} has no method `{other}`");
        }

        let listed: BTreeSet<_> = listed_defaults(type_name).into_keys().collect();
        assert_eq!(listed, expected, "{type_name}");
    }
}

#[test]
fn the_book_lists_the_defaults() {
    let defaults = [
        ("ServerBuilder", format!("{:?}", Server::builder())),
        ("Limits", format!("{:?}", Limits::default())),
        ("CacheLimits", format!("{:?}", CacheLimits::default())),
        ("PostgresSettings", format!("{:?}", rpcnet_postgres::PostgresSettings::default())),
        ("Resilience", format!("{:?}", Resilience::default())),
        ("Ejection", format!("{:?}", Ejection::default())),
        ("TlsBuilder", format!("{:?}", Tls::builder())),
        ("ClusterMembershipBuilder", format!("{:?}", ClusterMembership::builder())),
        ("MembershipConfig", format!("{:?}", MembershipConfig::new("rpcnet"))),
    ];

    let mut compared = 0;
    for (type_name, debug) in defaults {
        for (setting, listed) in listed_defaults(type_name) {
            if let Some(value) = debug_value(&debug, &setting) {
                assert_eq!(listed, value, "{type_name}::{setting}");
                compared += 1;
            }
        }
    }
    assert!(compared >= 25, "{compared}");
}

#[test]
fn the_book_lists_the_defaults_that_are_constants() {
    let constants: [(_, _, &dyn std::fmt::Debug); _] = [
        ("ServerBuilder", "connections_max", &Server::CONNECTIONS_MAX_DEFAULT),
        ("ServerBuilder", "concurrent_calls_max", &Server::CONCURRENT_CALLS_MAX_DEFAULT),
        ("ServerBuilder", "queued_calls_max", &Server::QUEUED_CALLS_MAX_DEFAULT),
        ("ServerBuilder", "request_bytes_max", &Server::REQUEST_BYTES_MAX_DEFAULT),
        ("ServerBuilder", "shutdown_timeout", &Server::SHUTDOWN_TIMEOUT_DEFAULT),
        ("ChannelBuilder", "connect_timeout", &Channel::CONNECT_TIMEOUT_DEFAULT),
        ("Balancer", "connect_timeout", &rpcnet_cluster::Balancer::CONNECT_TIMEOUT_DEFAULT),
        ("Leases", "duration", &rpcnet_cluster::lease::Leases::DURATION_DEFAULT),
        ("CallOptions", "timeout", &CallOptions::TIMEOUT_DEFAULT),
        ("ResilientClient", "ready_timeout", &ResilientClient::READY_TIMEOUT_DEFAULT),
        ("CircuitBreakerBuilder", "probe_timeout", &CircuitBreaker::PROBE_TIMEOUT_DEFAULT),
    ];

    for (type_name, setting, value) in constants {
        assert_eq!(listed_defaults(type_name)[setting], format!("{value:?}"), "{type_name}::{setting}");
    }
}

/// Covers each table with a column `default` whose rows start with `setting` or `Type::setting`.
#[test]
fn other_pages_list_the_same_defaults() {
    let mut defaults = BTreeMap::<_, Vec<_>>::new();
    for (type_name, _) in TYPES {
        for (setting, default) in listed_defaults(type_name) {
            defaults.entry(format!("`{type_name}::{setting}`")).or_default().push(default.clone());

            // Types that are not listed also have settings of one word, such as `timeout`.
            if setting.contains('_') {
                defaults.entry(format!("`{setting}`")).or_default().push(default);
            }
        }
    }

    let mut different = Vec::new();
    for page in pages() {
        for (setting, listed) in column(&page.text, "default") {
            if defaults.get(setting).is_some_and(|known| !known.contains(&normalize_value(listed))) {
                different.push(format!("{}: {setting}", page.path));
            }
        }
    }
    assert_no_violations("defaults that differ from reference/settings.md", different);
}

/// Returns the configurations with the minimum and the maximum of a setting.
fn extreme_configs(setting: &str) -> [MembershipConfig; 2] {
    let config = || MembershipConfig::new("rpcnet");
    let durations = [Duration::ZERO, Duration::from_secs(1 << 40)];

    match setting {
        "phi_threshold" => [-1e9, 1e9].map(|value| config().phi_threshold(value)),
        "acceptable_pause" => durations.map(|value| config().acceptable_pause(value)),
        "suspicion_min" => durations.map(|value| config().suspicion_min(value)),
        "partition_threshold" => [-1.0, 9.0].map(|value| config().partition_threshold(value)),
        "gossip_bytes_per_second" => [0, usize::MAX].map(|value| config().gossip_bytes_per_second(value)),
        other => panic!("add the setting `{other}` to this test"),
    }
}

#[test]
fn the_book_lists_the_ranges_of_the_membership_settings() {
    let book: String = pages().into_iter().map(|page| page.text).collect();
    let mut ranges = column(&book, "range");
    ranges.retain(|(_, range)| range.starts_with("from ") || range.contains(" to "));
    assert!(ranges.len() >= 5, "{ranges:?}");

    for (setting, range) in ranges {
        let setting = setting.trim_matches('`');
        let [min, max] = extreme_configs(setting).map(|config| {
            let debug = format!("{config:?}").replace(" 0ns", " 0s");
            debug_value(&debug, setting).unwrap().to_owned()
        });

        let expected = match range.strip_prefix("from ") {
            Some(_) => format!("from{min}"),
            None => format!("{}to{max}", min.trim_end_matches('s')),
        };
        assert_eq!(normalize_value(range), expected, "{setting}");
    }
}

#[test]
fn the_book_and_the_api_documentation_list_all_variables_of_an_app() {
    let code = read_file("rpcnet-app/src/environment.rs");
    let names =
        code.split('"').filter(|text| text.strip_prefix("RPCNET_").is_some_and(|name| !name.is_empty()));
    let expected: BTreeSet<_> = names.collect();

    for text in [page("service/app.md"), read_file("rpcnet-app/src/builder/mod.rs")] {
        let rows = text.lines().filter_map(|line| line.trim_start_matches([' ', '/']).strip_prefix("| `"));
        let listed = rows.filter_map(|row| row.split('`').next()).filter(|name| name.starts_with("RPCNET_"));
        assert_eq!(listed.collect::<BTreeSet<_>>(), expected);
    }
}
