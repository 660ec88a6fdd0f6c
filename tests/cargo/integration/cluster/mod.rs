//! Membership and registries in a `TestCluster`.

mod crashes;
mod dashboard;
mod duplicate_node_ids;
mod metrics;
mod nested_calls;
mod partitions;
mod quorum;
mod random_faults;
mod readiness;
mod registry_start;
mod runtimes;
