//! Durable methods: once a request has started a step, the workers run it until it has a result.
//!
//! A `call` runs as a keyed one, and the write before its first step also stores its `arguments`. The request is then *open*. If the run
//! ends without a result, the `runner` of any worker starts the next one. Further calls only wait for that.
//!
//! The `census` counts the open requests. An `operator` lists, retries and cancels them through the `operator_methods`.

mod arguments;
mod call;
mod census;
mod operator;
mod operator_methods;
mod runner;
mod state;

pub(crate) use self::{
    call::start,
    census::count_requests,
    operator_methods::OperatorMethods,
    runner::continue_requests,
    state::{DurableCalls, check_store, development_store, prepare_store},
};
