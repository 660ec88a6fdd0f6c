//! The network: one namespace per node, and one with the bridges between them.
//!
//! ```text
//!   node 1 ─ v1 ┐                                  ┌ v7 ─ node 7
//!      …        ├─ bridge b0 ─ x0 ═ x1 ─ bridge b1 ┤        …
//!   node 6 ─ v6 ┘                                  └ v12 ─ node 12
//! ```
//!
//! A link is cut by setting it down on the side of the bridges, so that packets are lost silently. A blackhole route would
//! report an error to the sender. One direction is blocked by a wrong hardware address of a neighbour. A firewall that
//! rejects packets consists of nftables rules.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::process::Command;

use crate::BoxResult;

/// A hardware address that no link uses. It is locally administered, and the system does not assign it.
const UNUSED_MAC_ADDRESS: &str = "02:00:5e:00:53:ff";

/// The namespaces of one run. Dropping it removes them.
pub(crate) struct NamespaceNetwork {
    /// The prefix of all namespace names. It is unique for each run.
    name: String,
    nodes: Vec<usize>,
}

/// Returns an error if this machine does not support network namespaces, veth pairs or bridges, or lacks a program.
pub(crate) fn check_support() -> Result<(), String> {
    run("nft", &["--version"])?;
    faketime_library()?;
    let name = format!("rpcnet-try-{}", uuid::Uuid::new_v4().simple());
    run_ip(&["netns", "add", &name])
        .map_err(|error| format!("cannot create a network namespace: {error}"))?;
    let linked = run_ip(&["-n", &name, "link", "add", "name", "a", "type", "veth", "peer", "name", "b"])
        .and_then(|()| run_ip(&["-n", &name, "link", "add", "name", "c", "type", "bridge"]));
    let removed = run_ip(&["netns", "del", &name]);
    linked.and(removed).map_err(|error| format!("cannot create veth pairs and bridges: {error}"))
}

impl NamespaceNetwork {
    /// Creates two connected bridges.
    pub(crate) fn new() -> BoxResult<Self> {
        let suffix = &uuid::Uuid::new_v4().simple().to_string()[..8];
        let network = Self { name: format!("rpcnet-{}-{suffix}", std::process::id()), nodes: Vec::new() };
        let namespace = network.bridge_namespace();
        run_ip(&["netns", "add", &namespace])?;
        let run_in_bridges = |args: &[&str]| run_ip(&[&["-n", &namespace], args].concat());
        run_in_bridges(&["link", "add", "name", "x0", "type", "veth", "peer", "name", "x1"])?;
        for (bridge, link) in [("b0", "x0"), ("b1", "x1")] {
            run_in_bridges(&["link", "add", "name", bridge, "type", "bridge"])?;
            run_in_bridges(&["link", "set", link, "master", bridge])?;
            run_in_bridges(&["link", "set", link, "up"])?;
            run_in_bridges(&["link", "set", bridge, "up"])?;
        }
        Ok(network)
    }

    /// Creates the host of a node on the first or the second bridge. Nodes are numbered from 1.
    pub(crate) fn add_host(&mut self, node: usize, on_second_bridge: bool) -> BoxResult<()> {
        let (bridges, host, link) = (self.bridge_namespace(), self.host_namespace(node), format!("v{node}"));
        run_ip(&["netns", "add", &host])?;
        self.nodes.push(node);
        let pair = ["link", "add", "name", &link, "type", "veth", "peer", "name", "eth0", "netns", &host];
        run_ip(&[&["-n", &bridges], &pair[..]].concat())?;
        let bridge = if on_second_bridge { "b1" } else { "b0" };
        run_ip(&["-n", &bridges, "link", "set", &link, "master", bridge])?;
        run_ip(&["-n", &bridges, "link", "set", &link, "up"])?;
        for link in ["lo", "eth0"] {
            run_ip(&["-n", &host, "link", "set", link, "up"])?;
        }
        self.add_address(node, node_addr(node))
    }

    /// Adds an address to the host of a node.
    pub(crate) fn add_address(&self, node: usize, addr: Ipv4Addr) -> BoxResult<()> {
        Ok(run_ip(&["-n", &self.host_namespace(node), "addr", "add", &format!("{addr}/16"), "dev", "eth0"])?)
    }

    /// Connects or disconnects the host of a node, in both directions.
    pub(crate) fn set_host_link(&self, node: usize, up: bool) -> BoxResult<()> {
        self.set_link(&format!("v{node}"), up)
    }

    /// Connects or disconnects the two bridges.
    pub(crate) fn set_bridge_link(&self, up: bool) -> BoxResult<()> {
        self.set_link("x0", up)
    }

    fn set_link(&self, link: &str, up: bool) -> BoxResult<()> {
        Ok(run_ip(&["-n", &self.bridge_namespace(), "link", "set", link, if up { "up" } else { "down" }])?)
    }

    /// Silently drops all packets from `from` to `to`.
    pub(crate) fn block_one_way(&self, from: usize, to: usize) -> BoxResult<()> {
        let (host, to) = (self.host_namespace(from), node_addr(to).to_string());
        let entry =
            ["neigh", "replace", &to, "lladdr", UNUSED_MAC_ADDRESS, "dev", "eth0", "nud", "permanent"];
        Ok(run_ip(&[&["-n", &host], &entry[..]].concat())?)
    }

    pub(crate) fn unblock_one_way(&self, from: usize, to: usize) -> BoxResult<()> {
        Ok(run_ip(&[
            "-n",
            &self.host_namespace(from),
            "neigh",
            "del",
            &node_addr(to).to_string(),
            "dev",
            "eth0",
        ])?)
    }

    /// Rejects all packets between `side` and the other hosts, with TCP resets and "port unreachable".
    ///
    /// The bridges mark these packets, and the hosts reject marked ones. So one command changes all links at the same time.
    pub(crate) fn add_firewall(&self, side: &RangeInclusive<usize>) -> BoxResult<()> {
        // The resets of the other side must pass.
        let reject = "add table ip split; add chain ip split input { type filter hook input priority 0; }; \
                      add rule ip split input ip dscp cs1 tcp flags & rst == 0 reject with tcp reset; \
                      add rule ip split input ip dscp cs1 meta l4proto udp reject";
        self.nodes.iter().try_for_each(|&node| run_nft(&self.host_namespace(node), reject))?;
        let side = format!("{}-{}", node_addr(*side.start()), node_addr(*side.end()));
        let mark = format!(
            "add table bridge split; add chain bridge split forward {{ type filter hook forward priority 0; }}; \
             add rule bridge split forward ip saddr {side} ip daddr != {side} ip dscp set cs1; \
             add rule bridge split forward ip saddr != {side} ip daddr {side} ip dscp set cs1"
        );
        run_nft(&self.bridge_namespace(), &mark)
    }

    pub(crate) fn remove_firewall(&self) -> BoxResult<()> {
        run_nft(&self.bridge_namespace(), "delete table bridge split")
    }

    /// Returns the command prefix that runs a program on the host of a node.
    pub(crate) fn exec_prefix(&self, node: usize) -> [String; 4] {
        ["ip".into(), "netns".into(), "exec".into(), self.host_namespace(node)]
    }

    fn host_namespace(&self, node: usize) -> String {
        format!("{}-{node}", self.name)
    }

    fn bridge_namespace(&self) -> String {
        format!("{}-m", self.name)
    }
}

impl Drop for NamespaceNetwork {
    fn drop(&mut self) {
        let hosts = self.nodes.iter().map(|&node| self.host_namespace(node)).chain([self.bridge_namespace()]);
        for host in hosts {
            if let Err(error) = run_ip(&["netns", "del", &host]) {
                eprintln!("netns: cannot remove the namespace {host}: {error}");
            }
        }
    }
}

/// Returns the main address of the host of a node.
pub(crate) fn node_addr(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, node as u8)
}

/// Returns the path of the library that changes the clock of a process.
pub(crate) fn faketime_library() -> Result<String, String> {
    run("faketime", &["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
}

fn run_nft(namespace: &str, commands: &str) -> BoxResult<()> {
    Ok(run_ip(&["netns", "exec", namespace, "nft", commands])?)
}

fn run_ip(args: &[&str]) -> Result<(), String> {
    run("ip", args).map(drop)
}

/// Runs a program and returns its output.
fn run(program: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program)
        .args(args)
        .output()
        .map_err(|error| format!("cannot run `{program}`: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("`{program} {}` failed: {}", args.join(" "), error.trim()))
}
