//! The operator of the shop. It reads the error of each waiting order, and does what that error advises.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rpcnet::{
    CallError, Code, Executed,
    prelude::Uuid,
    requests::{Obstacle, RequestFilter, RequestInfo, RequestsClient, StepState},
};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};

use super::{
    history::History,
    order::{Case, Order, PlacedOrder, Version},
    services::ShopError,
};

/// The time after a fault or a deployment in which each order must finish, or explain why it waits. It has three of the longest delays
/// between runs: for a called durable method, for checkout, and for a run that meets the end of a fault.
const RECOVERY: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The step that an operator may allow or skip without harm.
const HARMLESS_STEP: &str = "fraud check";

/// Lists, cancels and frees the orders of a shop, and keeps notes for their verdicts.
pub struct Operator {
    requests: RequestsClient<ResilientClient>,
    /// Whether it allows harmless steps and accepts harmless fields. Otherwise such orders wait for a deployment.
    pub overrides: bool,
    /// Whether it retries each order after a deployment. Otherwise it waits for the next run.
    pub retries: bool,
    /// The orders that have waited for code that fits.
    pub(super) waited: BTreeSet<u32>,
    /// The orders that it has freed or cancelled, because a service has refused a step.
    pub refused: BTreeSet<u32>,
    /// The orders that it has freed for another reason.
    pub(super) freed: BTreeSet<u32>,
    /// The ids of the steps that each cancelled order has begun. `None` if the cancel has no response.
    pub(super) cancelled: BTreeMap<u32, Option<Vec<Uuid>>>,
    /// Describes each order that has stayed open without a reason.
    pub(super) stuck: BTreeMap<u32, String>,
}

impl Operator {
    /// Creates an operator that only waits for deployments, and helps with refused steps and recorded outages.
    pub fn new(client: &ResilientClient) -> Self {
        Self {
            requests: RequestsClient::new(client.clone(), "Checkout"),
            overrides: false,
            retries: false,
            waited: BTreeSet::new(),
            refused: BTreeSet::new(),
            freed: BTreeSet::new(),
            cancelled: BTreeMap::new(),
            stuck: BTreeMap::new(),
        }
    }

    /// Cancels an order if it is open and checkout is available.
    pub async fn cancel(&mut self, order: Order) {
        let open = self.list().await.unwrap_or_default();
        if let Some(request) = open.iter().find(|request| belongs_to(request, order)) {
            let _ = self.cancel_request(order, request.key).await;
        }
    }

    /// Waits until each order has ended, or has named the step or field for which `version` does not fit. All workers must have that version.
    pub async fn settle(
        &mut self,
        version: Version,
        orders: &[PlacedOrder],
        history: impl AsyncFn() -> History,
    ) {
        let deadline = Instant::now() + RECOVERY;
        let mut earlier_failures = BTreeMap::new();
        let mut unsettled = BTreeMap::new();

        while Instant::now() < deadline {
            let Ok(open) = self.list().await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };

            unsettled.clear();
            for request in open {
                let mut orders = orders.iter().map(|placed| placed.order);
                let order =
                    orders.find(|order| belongs_to(&request, *order)).expect("a customer has sent it");
                if self.stuck.contains_key(&order.number) {
                    continue;
                }

                if self.retries && !earlier_failures.contains_key(&order.number) {
                    let _ = self.requests.retry(request.key).await;
                }

                // An error from before the deployment, or from before the last help, advises nothing.
                let failures = earlier_failures.entry(order.number).or_insert(request.failures);
                let mut help = Ok(false);
                if request.failures > *failures {
                    help = self.help(order, version, &request, &history).await;
                    match help {
                        Ok(true) => *failures = request.failures,
                        Ok(false) if names_misfit(&request, order, version) => {
                            self.waited.insert(order.number);
                            continue;
                        }
                        _ => {}
                    }
                }
                unsettled.insert(order.number, (request, help));
            }

            if unsettled.is_empty() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }

        assert!(!unsettled.is_empty(), "the operator cannot list the requests");
        for (number, (request, help)) in unsettled {
            let request = self.requests.show(request.key).await;
            self.stuck.insert(number, format!("it is open under {version:?}: {request:?}, help: {help:?}"));
        }
    }

    /// Changes a request whose error needs an operator. Returns whether it has done so.
    async fn help(
        &mut self,
        order: Order,
        version: Version,
        request: &RequestInfo,
        history: impl AsyncFn() -> History,
    ) -> Result<bool, CallError> {
        let (key, step) = (request.key, request.step.as_deref().unwrap_or_default());
        let overrides = self.overrides && names_misfit(request, order, version);
        let has_harmless_step = matches!(order.case, Case::InsertedStep | Case::RemovedStep);

        match request.obstacle {
            Some(Obstacle::Refused) => {
                self.refused.insert(order.number);
                return self.resolve_refusal(order, key, step, &history().await).await;
            }
            Some(Obstacle::DroppedField) if overrides && order.case == Case::AddedField => {
                self.requests.accept_dropped_field(key).await?;
            }
            Some(Obstacle::NewStep) if overrides && has_harmless_step && step == HARMLESS_STEP => {
                self.requests.allow_step(key, step).await?;
            }
            Some(Obstacle::NewStep | Obstacle::UnreachedStep) if overrides && has_harmless_step => {
                let steps = self.requests.show(key).await?.map(|request| request.steps).unwrap_or_default();
                if !steps.iter().any(|step| step.name == HARMLESS_STEP && step.state != StepState::Done) {
                    return Ok(false);
                }
                self.requests.skip_step(key, HARMLESS_STEP).await?;
            }
            _ if error_of(request).contains(&ShopError::BankOffline.to_string()) => {
                self.requests.allow_step_with_new_id(key, step).await?;
            }
            _ => return Ok(false),
        }

        self.freed.insert(order.number);
        Ok(true)
    }

    /// Looks for the id of a refused step in the rows, as the guide advises. Cancels the order if the step has taken effect.
    async fn resolve_refusal(
        &mut self,
        order: Order,
        key: Uuid,
        name: &str,
        history: &History,
    ) -> Result<bool, CallError> {
        let steps = self.requests.show(key).await?.map(|request| request.steps).unwrap_or_default();
        let Some(step) = steps.iter().find(|step| step.name == name) else { return Ok(false) };

        if history.rows(order.number).iter().any(|row| row.step == step.id) {
            self.cancel_request(order, key).await?;
        } else if step.needs_new_id {
            self.requests.allow_step_with_new_id(key, name).await?;
        } else {
            self.requests.allow_step(key, name).await?;
        }
        Ok(true)
    }

    async fn cancel_request(&mut self, order: Order, key: Uuid) -> Result<(), CallError> {
        let result = self.requests.cancel(key).await;
        match &result {
            Ok(request) => {
                let steps = request.steps.iter().filter_map(|step| step.id).collect();
                self.cancelled.insert(order.number, Some(steps));
            }
            Err(error) if error.executed() == Executed::No || error.code() == Some(Code::NotFound) => {}
            Err(_) => _ = self.cancelled.insert(order.number, None),
        }
        result.map(drop)
    }

    async fn list(&self) -> Result<Vec<RequestInfo>, CallError> {
        let (mut filter, mut requests) = (RequestFilter::default(), Vec::new());
        loop {
            let page = self.requests.list(&filter).await?;
            requests.extend(page.requests);

            filter.after = page.next;
            if filter.after.is_none() {
                return Ok(requests);
            }
        }
    }
}

fn belongs_to(request: &RequestInfo, order: Order) -> bool {
    request.request_id == Some(order.request_id())
        && request.caller == Some(format!("spiffe://shop/customer/{}", order.customer()))
}

fn error_of(request: &RequestInfo) -> &str {
    request.error.as_deref().unwrap_or_default()
}

/// Returns whether `version` need not fit the order, and the error names the step or field that differs.
fn names_misfit(request: &RequestInfo, order: Order, version: Version) -> bool {
    let needs_other_code = request.obstacle.is_some_and(|obstacle| obstacle != Obstacle::Refused);
    needs_other_code && order.case.misfits(version).iter().any(|name| error_of(request).contains(name))
}
