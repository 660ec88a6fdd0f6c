//! The names of services: the types of a generic trait, and unrelated traits with one name.

mod named;
mod unrelated;

use rpcnet::prelude::*;
use rpcnet_app::{App, testkit::*};

use crate::support::*;

fn new_cluster() -> TestCluster {
    discard_other_logs();
    TestCluster::new(1)
}
