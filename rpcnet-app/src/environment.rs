//! The environment variables of an app.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    net::{IpAddr, ToSocketAddrs},
    num::NonZeroUsize,
    str::FromStr,
    time::Duration,
};

use rpcnet::{
    Address,
    workspace::{
        LimitOverride,
        text::{is_blank, split_list, unquote},
    },
};
use rpcnet_cluster::{NodeId, QuorumRule};
use uuid::Uuid;

use crate::error::StartError;

const PREFIX: &str = "RPCNET_";

const ANY_LOCAL_PORT: &str = "127.0.0.1:0";

/// The length of the shortest key or generated password: 128 bits in hexadecimal digits.
const SECRET_BYTES_MIN: usize = 32;

/// With the notice of 2 s and the time to leave, the shutdown fits into the 30 s that Kubernetes waits by default.
const DRAIN_SECONDS_DEFAULT: u32 = 20;

/// The name of a variable whose value is valid but probably a mistake, and the reason.
type Doubt = (&'static str, &'static str);

/// The values of the variables. It has no `Debug`, because the token and the URL of the store are secrets.
pub(crate) struct Environment {
    pub(crate) seeds: Option<String>,
    pub(crate) rpc_seeds: Option<String>,
    pub(crate) workers: Option<String>,
    pub(crate) security_file: Option<String>,
    pub(crate) allow_plaintext: bool,
    pub(crate) cluster_name: Option<String>,
    pub(crate) cluster_size: Option<NonZeroUsize>,
    pub(crate) gossip_address: String,
    pub(crate) rpc_address: String,
    pub(crate) http_address: String,
    pub(crate) reachable_at: Option<IpAddr>,
    pub(crate) label: Option<String>,
    pub(crate) host_name: Option<String>,
    pub(crate) node_id: Option<NodeId>,
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) store_url: Option<String>,
    pub(crate) monitoring_token: Option<String>,
    pub(crate) call_token: Option<String>,
    pub(crate) drain_timeout: Duration,
    pub(crate) method_limits: Vec<LimitOverride>,
    /// Variables with the prefix that have no meaning, and are probably misspelled.
    unknown_names: Vec<String>,
    known_names: Vec<&'static str>,
    doubts: Vec<Doubt>,
}

impl Environment {
    /// Parses the variables. The last value of a name counts.
    pub(crate) fn parse(vars: impl Iterator<Item = (OsString, OsString)>) -> Result<Self, StartError> {
        let mut vars = Variables::new(vars);

        let gossip_address =
            vars.addresses("RPCNET_GOSSIP_ADDRESS")?.unwrap_or_else(|| ANY_LOCAL_PORT.to_owned());
        let (gossip_host, _) = gossip_address
            .rsplit_once(':')
            .ok_or_else(|| invalid("RPCNET_GOSSIP_ADDRESS", "a host and a port, such as `10.0.0.5:7946`"))?;
        let drain_seconds = vars.parse("RPCNET_DRAIN_SECONDS", "a whole number of seconds, such as `20`")?;

        let seeds = vars.addresses("RPCNET_SEEDS")?;
        let rpc_seeds = vars.addresses("RPCNET_RPC_SEEDS")?;
        let workers = vars.addresses("RPCNET_WORKERS")?;
        if workers.is_some() {
            parse_addresses("RPCNET_WORKERS", workers.as_deref())?;
        }
        if workers.is_some() && (seeds.is_some() || rpc_seeds.is_some()) {
            let problem = "it turns gossip off, but the seeds are set too; remove one of the two variables";
            return Err(StartError::Variable { name: "RPCNET_WORKERS", problem: problem.to_owned() });
        }

        // Staging and production would get the same name.
        let cluster_name = vars.text("RPCNET_CLUSTER")?;
        if cluster_name.as_deref().is_some_and(has_placeholder) {
            let problem = "it has a placeholder that was not replaced; define its variable first".to_owned();
            return Err(StartError::Variable { name: "RPCNET_CLUSTER", problem });
        }

        Ok(Self {
            seeds,
            rpc_seeds,
            workers,
            security_file: vars.text("RPCNET_SECURITY")?,
            allow_plaintext: vars.flag("RPCNET_ALLOW_PLAINTEXT")?,
            cluster_name,
            cluster_size: vars
                .parse("RPCNET_CLUSTER_SIZE", "the most nodes that run at once, such as `3`")?,
            rpc_address: vars.addresses("RPCNET_RPC_ADDRESS")?.unwrap_or_else(|| format!("{gossip_host}:0")),
            gossip_address,
            http_address: vars.addresses("RPCNET_HTTP_ADDRESS")?.unwrap_or_else(|| ANY_LOCAL_PORT.to_owned()),
            reachable_at: vars.host("RPCNET_REACHABLE_AT")?,
            label: vars.text("RPCNET_LABEL")?,
            host_name: vars.host_name.take(),
            node_id: vars.text("RPCNET_NODE_ID")?.as_deref().map(node_id),
            tags: vars.tags("RPCNET_TAGS")?,
            store_url: vars.text("RPCNET_STORE")?,
            monitoring_token: vars.text("RPCNET_MONITORING_TOKEN")?,
            call_token: vars.text("RPCNET_CALL_TOKEN")?,
            drain_timeout: Duration::from_secs(drain_seconds.unwrap_or(DRAIN_SECONDS_DEFAULT).into()),
            method_limits: vars.method_limits("RPCNET_METHOD_LIMITS")?,
            unknown_names: vars.unread.into_keys().collect(),
            doubts: vars.doubts,
            known_names: vars.read_names,
        })
    }

    /// Returns the seeds of a caller. It needs at least one.
    pub(crate) fn rpc_seeds(&self) -> Result<Vec<Address>, StartError> {
        match (&self.rpc_seeds, &self.seeds) {
            (None, Some(seeds)) => parse_addresses("RPCNET_SEEDS", Some(seeds)),
            (rpc_seeds, _) => parse_addresses("RPCNET_RPC_SEEDS", rpc_seeds.as_deref()),
        }
    }

    pub(crate) fn warn_about_unused_limits(&self) {
        if !self.method_limits.is_empty() {
            tracing::warn!(
                "this process serves no methods, so RPCNET_METHOD_LIMITS has no effect; set it for the workers"
            );
        }
    }

    pub(crate) fn warn_about_unused_seeds(&self) {
        if self.rpc_seeds.is_some() && self.seeds.is_none() {
            tracing::warn!("only callers read RPCNET_RPC_SEEDS; to join other nodes, set RPCNET_SEEDS too");
        }
    }

    /// One program runs in staging and in production. If its code replaced the variable, both would have the same name.
    pub(crate) fn check_cluster_name(&self, in_code: &str) -> Result<(), StartError> {
        if self.cluster_name.as_deref().is_none_or(|name| name == in_code) {
            return Ok(());
        }

        let problem = format!(
            "`with_node` sets another name, {in_code:?}; set the name in one place. A cluster that already runs has the name in the code"
        );
        Err(StartError::Variable { name: "RPCNET_CLUSTER", problem })
    }

    pub(crate) fn warn_if_size_is_replaced(&self, rule: &QuorumRule) {
        if self.cluster_size.is_some_and(|size| *rule != QuorumRule::FixedSize(size)) {
            tracing::warn!(
                ?rule,
                "`with_node` has replaced RPCNET_CLUSTER_SIZE; remove one of the two quorum rules"
            );
        }
    }

    pub(crate) fn warn_about_mistakes(&self) {
        for (name, doubt) in &self.doubts {
            tracing::warn!("{name} {doubt}");
        }
        for name in &self.unknown_names {
            tracing::warn!(name, known = ?self.known_names, "unknown environment variable; check its spelling");
        }
    }
}

/// The hash must stay the same in all releases. Otherwise an upgrade would move the keys of each worker.
fn node_id(text: &str) -> NodeId {
    NodeId::new(text.parse().unwrap_or_else(|_| Uuid::new_v5(&Uuid::nil(), text.as_bytes())))
}

/// Kubernetes sets such variables for a service whose name starts with `rpcnet`.
fn is_from_kubernetes(name: &str, value: &OsStr) -> bool {
    let is_url = value.to_string_lossy().contains("://");
    name.contains("_SERVICE_") || name.contains("_PORT_") || name.ends_with("_PORT") && is_url
}

/// Finds a placeholder or a comment, which a template or the reader of a file should have removed. The result lacks the value, which can
/// be a secret.
fn leftover_syntax(value: &str) -> Option<&'static str> {
    if has_placeholder(value) {
        Some(
            "seems to have a placeholder that was not replaced, so all processes get the same text; define its variable first",
        )
    } else if value.contains(" #") || value.contains("\t#") {
        Some("has a comment, which counts as a part of the value; move it to its own line")
    } else {
        None
    }
}

fn has_placeholder(value: &str) -> bool {
    let has_pair = |(start, end)| value.split_once(start).is_some_and(|(_, rest)| rest.contains(end));
    [("$(", ")"), ("${", "}"), ("{{", "}}")].into_iter().any(has_pair)
}

/// The variables with the prefix.
struct Variables {
    unread: BTreeMap<String, OsString>,
    read_names: Vec<&'static str>,
    doubts: Vec<Doubt>,
    /// The value of `HOSTNAME`, which container runtimes set to the name of the pod or container.
    host_name: Option<String>,
}

impl Variables {
    fn new(vars: impl Iterator<Item = (OsString, OsString)>) -> Self {
        let vars = vars.filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let mut unread: BTreeMap<_, _> = vars.collect();

        let host_name = unread.remove("HOSTNAME").and_then(|name| name.into_string().ok());
        unread.retain(|name, value| {
            unquote(name).to_uppercase().starts_with(PREFIX) && !is_from_kubernetes(name, value)
        });
        Self {
            unread,
            read_names: Vec::new(),
            doubts: Vec::new(),
            host_name: host_name.filter(|name| !name.is_empty()),
        }
    }

    /// Returns the value without white space and quotes around it, or `None` if it is unset or empty.
    fn text(&mut self, name: &'static str) -> Result<Option<String>, StartError> {
        self.read_names.push(name);
        let Some(value) = self.unread.remove(name) else { return Ok(None) };

        let not_utf8 = || StartError::Variable { name, problem: "the value is not UTF-8".to_owned() };
        let value = unquote(value.to_str().ok_or_else(not_utf8)?);
        self.doubts.extend(leftover_syntax(value).map(|doubt| (name, doubt)));
        Ok((!value.is_empty()).then(|| value.to_owned()))
    }

    /// Checks the form here, because the errors of the ports and of the node quote an invalid address, which can be a secret.
    fn addresses(&mut self, name: &'static str) -> Result<Option<String>, StartError> {
        let Some(text) = self.text(name)? else { return Ok(None) };

        let is_list = !name.ends_with("_ADDRESS");
        let items = if is_list { split_list(&text).collect() } else { vec![&*text] };
        for (item, position) in items.into_iter().zip(1_usize..) {
            if let Err(error) = Address::from(item).check_form() {
                let problem =
                    if is_list { format!("address {position}: {error}") } else { error.to_string() };
                return Err(StartError::Variable { name, problem });
            }
        }
        Ok(Some(text))
    }

    fn parse<T: FromStr>(&mut self, name: &'static str, expected: &str) -> Result<Option<T>, StartError> {
        let parse = |text: String| text.parse().map_err(|_| invalid(name, expected));
        self.text(name)?.map(parse).transpose()
    }

    /// Returns an IP address, or that of a name: one that other hosts can reach, and preferably one that `0.0.0.0` covers.
    fn host(&mut self, name: &'static str) -> Result<Option<IpAddr>, StartError> {
        let Some(text) = self.text(name)? else { return Ok(None) };

        // The resolver would read `10.0.5` as an address, and send a secret to a DNS server.
        let is_name = text.contains(char::is_alphabetic) && is_host_name(&text);
        let addrs = is_name.then(|| (&*text, 0).to_socket_addrs().ok()).flatten().into_iter().flatten();
        let resolved = addrs.map(|addr| addr.ip()).filter(|ip| !ip.is_loopback()).min_by_key(IpAddr::is_ipv6);

        let expected =
            "an IP address without a port, such as `10.0.0.5`, or a name that has one besides loopback";
        text.parse().ok().or(resolved).map(Some).ok_or_else(|| invalid(name, expected))
    }

    fn flag(&mut self, name: &'static str) -> Result<bool, StartError> {
        let Some(text) = self.text(name)? else { return Ok(false) };
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err(invalid(name, "`true` or `false`")),
        }
    }

    fn tags(&mut self, name: &'static str) -> Result<Vec<(String, String)>, StartError> {
        let parse = |(item, position): (&str, _)| match item.split_once('=') {
            Some((key, value)) if !unquote(key).is_empty() && !value.contains('=') => {
                Ok((unquote(key).to_owned(), unquote(value).to_owned()))
            }
            _ => Err(invalid_entry(
                name,
                position,
                "tags with commas between them, such as `role=shop,zone=eu-1`",
            )),
        };

        let text = self.text(name)?.unwrap_or_default();
        let items = text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty());
        let tags: Vec<_> = items.zip(1..).map(parse).collect::<Result<_, _>>()?;

        if BTreeMap::from_iter(tags.clone()).len() < tags.len() {
            self.doubts.push((name, "repeats a key, and only its last value counts; remove the others"));
        }
        if text.contains(';') {
            self.doubts
                .push((name, "has a semicolon, which counts as a part of a tag; separate tags with commas"));
        }
        Ok(tags)
    }

    fn method_limits(&mut self, name: &'static str) -> Result<Vec<LimitOverride>, StartError> {
        let parse = |(entry, position)| {
            parse_limit(entry).map_err(|expected| invalid_entry(name, position, expected))
        };

        let text = self.text(name)?.unwrap_or_default();
        let entries = text.split([',', ';', '\n']).map(unquote).filter(|entry| !entry.is_empty());
        entries.zip(1..).map(parse).collect()
    }
}

/// Parses an entry such as `Orders/*+Reports/get=8`. The error is the expected form.
fn parse_limit(entry: &str) -> Result<LimitOverride, &'static str> {
    let Some((patterns, limit)) = entry.split_once('=').filter(|(_, limit)| !limit.contains('=')) else {
        return Err(
            "entries `PATTERN=LIMIT` with commas between them, such as `Orders/get+Orders/list=8,Search/*=off`",
        );
    };

    let patterns = Vec::from_iter(patterns.split('+').map(|pattern| unquote(pattern).to_owned()));
    if !patterns.iter().all(|pattern| is_method_pattern(pattern)) {
        return Err(
            "`Service/method`, `Service/*` or `*` before the `=`, with `+` between patterns that share slots",
        );
    }

    match unquote(limit).parse() {
        Ok(count @ 1..) => Ok((patterns, Some(count))),
        _ if unquote(limit).eq_ignore_ascii_case("off") => Ok((patterns, None)),
        _ => Err("a whole number of slots above 0, or `off`, after the `=`"),
    }
}

/// A last label that is as long as a secret must consist of shorter words in lower case, as the name of a pod does.
fn is_host_name(text: &str) -> bool {
    let last_label = text.rsplit('.').next().unwrap_or_default();
    let is_word = |word: &str| word.len() < SECRET_BYTES_MIN && !word.contains(char::is_uppercase);

    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        && (last_label.len() < SECRET_BYTES_MIN || last_label.split('-').all(is_word))
}

fn is_method_pattern(text: &str) -> bool {
    let name = text.strip_suffix("/*").unwrap_or(text);
    text == "*" || !(name.is_empty() || name.contains('*') || name.contains(is_blank))
}

/// Parses a list with at least one RPC address.
fn parse_addresses(name: &'static str, text: Option<&str>) -> Result<Vec<Address>, StartError> {
    let problem = match Address::parse_list(text.unwrap_or_default()) {
        Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
        Ok(_) => {
            "it has no address; set it to the RPC address of a worker, such as `10.0.0.5:7001`".to_owned()
        }
        Err(error) => error.to_string(),
    };
    Err(StartError::Variable { name, problem })
}

/// No error quotes a value, because it can be the secret of another variable.
fn invalid(name: &'static str, expected: &str) -> StartError {
    StartError::Variable { name, problem: format!("set it to {expected}") }
}

fn invalid_entry(name: &'static str, position: usize, expected: &str) -> StartError {
    StartError::Variable { name, problem: format!("entry {position}: write {expected}") }
}

#[cfg(test)]
mod tests {
    use super::is_host_name;

    #[test]
    fn resolves_the_names_of_hosts_but_no_secrets() {
        let hex = "5a1e".repeat(8);

        for name in ["ORDERS-1", "orders-worker-production-7d9f8b6c5d-x2k4q", &format!("{hex}.internal")] {
            assert!(is_host_name(name), "{name}");
        }
        for secret in
            [&hex, &format!("hvs.{hex}"), "q_Zk3vT-8LmWx0_Rb5NcYe7HsUa2-Gd9JfPo4Vi1KwE", "redis://:a@db"]
        {
            assert!(!is_host_name(secret), "{secret}");
        }
    }
}
