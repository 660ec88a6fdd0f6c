//! The shop with a durable checkout in virtual time: under random faults and deployments, and with a backlog.

mod backlog;
mod plan;
mod random_faults;
mod shop;

pub(crate) use self::{
    backlog::SCENARIO as BACKLOG,
    random_faults::{SCENARIO as ORDERS, run_seeds},
};
