//! The shop with a durable checkout in virtual time: under random faults, with a backlog, and beside requests that never finish.

mod backlog;
mod lost_answer;
mod outbox;
mod plan;
mod random_faults;
mod shop;

pub(crate) use self::{
    backlog::SCENARIO as BACKLOG,
    outbox::SCENARIO as OUTBOX,
    random_faults::{SCENARIO as ORDERS, run_seeds},
};
