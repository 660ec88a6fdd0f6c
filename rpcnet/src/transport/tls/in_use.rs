//! The certificates of this process. Monitoring reads their expiry and their problems here, whichever server or client uses them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{Expiry, TlsInner, TlsProblem};
use crate::transport::Identity;

static IN_USE: Mutex<Vec<Weak<TlsInner>>> = Mutex::new(Vec::new());

pub(super) fn register(tls: &Arc<TlsInner>) {
    let mut in_use = IN_USE.lock();
    in_use.retain(|tls| tls.strong_count() > 0);
    in_use.push(Arc::downgrade(tls));
}

/// Returns the identities of the certificates that this process has loaded, each with its earliest expiry. For the other crates of
/// RpcNet.
pub fn certificates_in_use() -> BTreeMap<Option<Identity>, Expiry> {
    let mut expiries = BTreeMap::new();

    for tls in IN_USE.lock().iter().filter_map(Weak::upgrade) {
        let loaded = tls.loaded_config();
        let Some(expiry) = loaded.expiry else { continue };

        let earliest = expiries.entry(loaded.identity.clone()).or_insert(expiry);
        *earliest = expiry.earliest(*earliest);
    }
    expiries
}

/// Returns the problems of the certificates and revocation lists that this process has loaded. For the other crates of RpcNet.
pub fn problems_in_use() -> BTreeSet<TlsProblem> {
    IN_USE.lock().iter().filter_map(Weak::upgrade).flat_map(|tls| tls.problems()).collect()
}
