//! `RedisStore` with real servers, as they are deployed and as they fail.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod data_loss;
mod deployments;
mod lossless;
mod outages;
mod ownership;
mod payments;
mod replicas;
mod workers;
