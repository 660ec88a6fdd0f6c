//! The defaults of this program, and the earlier names of its variables. A new program needs only `App::from_env`.

use std::{env, ffi::OsString};

const DEFAULTS: [(&str, &str); 1] = [("RPCNET_HTTP_ADDRESS", "127.0.0.1:9090")];

const EARLIER_NAMES: [(&str, &str); 8] = [
    ("RPCNET_DRAIN_SECONDS", "DRAIN_SECONDS"),
    ("RPCNET_GOSSIP_ADDRESS", "GOSSIP_ADDRESS"),
    ("RPCNET_HTTP_ADDRESS", "HTTP_ADDRESS"),
    ("RPCNET_LABEL", "NODE_LABEL"),
    ("RPCNET_MONITORING_TOKEN", "MONITORING_TOKEN"),
    ("RPCNET_RPC_ADDRESS", "RPC_ADDRESS"),
    ("RPCNET_SECURITY", "SECURITY_FILE"),
    ("RPCNET_SEEDS", "SEEDS"),
];

/// Returns the variables for `App::from_vars`, in which later ones override earlier ones.
pub(crate) fn variables() -> impl Iterator<Item = (OsString, OsString)> {
    let defaults = DEFAULTS.into_iter().map(|(name, value)| (name.into(), value.into()));
    let renamed = EARLIER_NAMES.into_iter().filter_map(|(name, old)| Some((name.into(), env::var_os(old)?)));

    defaults.chain(renamed).chain(env::vars_os())
}
