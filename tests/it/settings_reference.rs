//! Compares the settings in the book with the code.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use rpcnet::{CacheLimits, CallOptions, Channel, Limits, Server, transport::tls::Tls};
use rpcnet_cluster::{
    CircuitBreaker, ClusterMembership, Ejection, Resilience, ResilientClient, membership::MembershipConfig,
};

const CHAPTER: &str = include_str!("../../book/src/reference/settings.md");

/// The types in the chapter, with their files and their methods that are not settings.
const TYPES: [(&str, &str, &[&str]); 16] = [
    ("ServerBuilder", "rpcnet/src/server/builder.rs", &[]),
    ("Limits", "rpcnet/src/wire/limits.rs", &[]),
    ("CacheLimits", "rpcnet/src/idempotency/limits.rs", &[]),
    ("RedisSettings", "rpcnet/src/idempotency/store/redis/settings.rs", &[]),
    ("ChannelBuilder", "rpcnet/src/client/channel/builder.rs", &[]),
    ("CallOptions", "rpcnet/src/call/options.rs", &["new", "or"]),
    ("ResilientClient", "rpcnet-cluster/src/dispatch/resilient_client.rs", &["new", "with_own_budgets"]),
    ("Resilience", "rpcnet-cluster/src/dispatch/settings.rs", &[]),
    ("CircuitBreakerBuilder", "rpcnet-cluster/src/dispatch/circuit_breaker.rs", &[]),
    ("Balancer", "rpcnet-cluster/src/balance/balancer.rs", &["new", "custom"]),
    ("Ejection", "rpcnet-cluster/src/health/settings.rs", &[]),
    ("TlsBuilder", "rpcnet/src/transport/tls/builder.rs", &[]),
    ("QuicBuilder", "rpcnet/src/transport/quic/builder.rs", &[]),
    ("ClusterMembershipBuilder", "rpcnet-cluster/src/agent/builder.rs", &[]),
    ("MembershipConfig", "rpcnet-cluster/src/membership/config.rs", &["new"]),
    ("HttpServerBuilder", "rpcnet-http/src/builder.rs", &[]),
];

/// Returns the settings in the table of a type, with their defaults.
fn table_rows(section: &str) -> BTreeMap<&'static str, &'static str> {
    let heading = format!("\n## `{section}`\n");
    let table = CHAPTER.split(heading.as_str()).nth(1).expect(section).split("\n## ").next().unwrap();
    let rows = table.lines().filter(|line| line.starts_with("| `"));
    rows.flat_map(|row| {
        let mut cells = row.split('|').map(str::trim).skip(1);
        let (names, default) = (cells.next().unwrap(), cells.next().unwrap());
        names.split(", ").map(move |name| (name.trim_matches('`'), default))
    })
    .collect()
}

/// Returns the public fields of a type, and its public methods that return the type itself.
fn settings_in_source(name: &str, file: &str) -> BTreeSet<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    let text = fs::read_to_string(path).unwrap();
    let (mut inside, mut names) = (false, BTreeSet::new());
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if !line.starts_with([' ', '}', '\t']) && !line.is_empty() {
            inside = [format!("impl {name} {{"), format!("pub struct {name} {{")].contains(&line.to_owned());
        }
        let Some(item) = line.strip_prefix("    pub ").filter(|_| inside) else { continue };
        let Some(function) = item.strip_prefix("fn ") else {
            let field = item.split_once(':').map(|(field, _)| field).filter(|field| !field.contains(' '));
            names.extend(field.map(str::to_owned));
            continue;
        };
        let mut signature = function.to_owned();
        while !signature.contains('{') {
            signature.push_str(lines.next().unwrap());
        }
        if signature.contains("-> Self") || signature.contains("-> Result<Self") {
            names.insert(signature.split(['(', '<']).next().unwrap().to_owned());
        }
    }
    names
}

/// Returns the value of a field in a `Debug` text.
fn debug_value<'a>(debug: &'a str, name: &str) -> Option<&'a str> {
    let at = debug.find(&format!(" {name}: "))? + name.len() + 3;
    debug[at..].split([',', ' ', '}']).next()
}

/// Converts values such as `16 MiB`, `1 000`, `5 min` and `1.5 s` to the format of `Debug`.
fn normalize_value(text: &str) -> String {
    let units = [(" KiB", 1 << 10), (" MiB", 1 << 20), (" GiB", 1 << 30)];
    if let Some((number, unit)) = units.iter().find_map(|(name, unit)| Some((text.strip_suffix(name)?, unit)))
    {
        return (number.parse::<u64>().unwrap() * unit).to_string();
    }
    if let Some(minutes) = text.strip_suffix(" min") {
        return format!("{}s", minutes.parse::<u64>().unwrap() * 60);
    }
    text.replace([' ', '`'], "")
}

#[test]
fn the_book_lists_all_settings() {
    for (name, file, others) in TYPES {
        let mut expected = settings_in_source(name, file);
        assert!(expected.len() > 1, "{name}: {expected:?}");
        for other in others {
            assert!(expected.remove(*other), "{name} has no method `{other}`");
        }
        let listed: BTreeSet<_> = table_rows(name).into_keys().map(str::to_owned).collect();
        assert_eq!(listed, expected, "{name}");
    }
}

#[test]
fn the_book_lists_the_defaults() {
    let defaults = [
        ("ServerBuilder", format!("{:?}", Server::builder())),
        ("Limits", format!("{:?}", Limits::default())),
        ("CacheLimits", format!("{:?}", CacheLimits::default())),
        ("Resilience", format!("{:?}", Resilience::default())),
        ("Ejection", format!("{:?}", Ejection::default())),
        ("TlsBuilder", format!("{:?}", Tls::builder())),
        ("ClusterMembershipBuilder", format!("{:?}", ClusterMembership::builder())),
        ("MembershipConfig", format!("{:?}", MembershipConfig::new("rpcnet"))),
    ];
    let mut compared = 0;
    for (name, debug) in defaults {
        for (setting, listed) in table_rows(name) {
            let Some(value) =
                debug_value(&debug, setting).filter(|value| value.starts_with(|c: char| c.is_ascii_digit()))
            else {
                continue;
            };
            assert_eq!(normalize_value(listed), value.trim_end_matches(".0"), "{name}::{setting}");
            compared += 1;
        }
    }
    assert!(compared >= 25, "{compared}");
}

#[test]
fn the_book_lists_the_defaults_that_are_constants() {
    let constants = [
        ("ChannelBuilder", "connect_timeout", Channel::CONNECT_TIMEOUT_DEFAULT),
        ("CallOptions", "timeout", CallOptions::TIMEOUT_DEFAULT),
        ("ResilientClient", "ready_timeout", ResilientClient::READY_TIMEOUT_DEFAULT),
        ("CircuitBreakerBuilder", "probe_timeout", CircuitBreaker::PROBE_TIMEOUT_DEFAULT),
    ];
    for (name, setting, value) in constants {
        assert_eq!(normalize_value(table_rows(name)[setting]), format!("{value:?}"), "{name}::{setting}");
    }
}

const TUNING_CHAPTER: &str = include_str!("../../book/src/operations/tuning.md");

#[test]
fn the_chapter_on_tuning_lists_the_same_defaults() {
    let table = TUNING_CHAPTER.split("\n## The settings\n").nth(1).unwrap().split("\n## ").next().unwrap();
    let mut compared = 0;
    for row in table.lines().filter(|line| line.starts_with("| `")) {
        let mut cells = row.split('|').map(str::trim).skip(1);
        let (name, default) = (cells.next().unwrap().trim_matches('`'), cells.next().unwrap());
        let (owner, setting) = name.split_once("::").unwrap();
        assert_eq!(table_rows(owner).get(setting), Some(&default), "{name}");
        compared += 1;
    }
    assert!(compared > 10, "{compared}");
}
