//! An operator lists, retries and cancels open orders.

mod cancel;
mod list;
mod retry;
mod rights;

use rpcnet::requests::{RequestFilter, RequestInfo, RequestState};

use super::*;

fn filter(set: impl FnOnce(&mut RequestFilter)) -> RequestFilter {
    let mut filter = RequestFilter::default();
    set(&mut filter);
    filter
}

fn steps_of(request: &RequestInfo) -> Vec<(&str, StepState)> {
    request.steps.iter().map(|step| (&*step.name, step.state)).collect()
}

async fn state_of(requests: &Requests) -> RequestState {
    requests.show(ID).await.unwrap().unwrap().state
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, CallError>, code: Code, text: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), Some(code), "{error}");
    assert_contains(error, &[text]);
}
