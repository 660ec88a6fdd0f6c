//! The operator of the shop. It reads the error of each waiting order, and does what that error advises.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fastrand::Rng;
use rpcnet::{
    CallError, Code, Executed,
    prelude::Uuid,
    requests::{
        Obstacle, RequestFilter, RequestInfo, RequestState, RequestsClient, StepInfo, StepState, UndoState,
    },
};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};

use super::{
    cancel::Cancel,
    customer::PlacedOrder,
    history::History,
    order::{CUSTOMERS, Case, Order, Version},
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
    /// Whether each worker has had the undo, so that no cancel may omit it.
    pub expects_undo: bool,
    /// The orders that have waited for code that fits.
    pub(super) waited: BTreeSet<u32>,
    /// The orders that it has freed or cancelled, because a service has refused a step.
    pub refused: BTreeSet<u32>,
    /// The orders that it has freed for another reason.
    pub(super) freed: BTreeSet<u32>,
    pub(super) cancelled: BTreeMap<u32, Cancel>,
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
            expects_undo: false,
            waited: BTreeSet::new(),
            refused: BTreeSet::new(),
            freed: BTreeSet::new(),
            cancelled: BTreeMap::new(),
            stuck: BTreeMap::new(),
        }
    }

    /// Tries to cancel an open order, and returns its number. In half of the cases, it prefers one that a worker runs.
    pub async fn cancel_any(&mut self, random: &mut Rng) -> Option<u32> {
        let mut open = self.list().await.ok()?;

        let is_running = |request: &RequestInfo| request.state == RequestState::Running;
        if random.bool() && open.iter().any(is_running) {
            open.retain(is_running);
        }

        let request = random.choice(open)?;
        let _ = self.cancel(number_of(&request), request.key, false).await;
        Some(number_of(&request))
    }

    /// Reads each cancelled request again, after the end of all orders.
    pub async fn review_cancels(&mut self) -> Result<(), CallError> {
        for cancel in self.cancelled.values_mut() {
            cancel.last_state = self.requests.show(cancel.key).await?;
        }
        Ok(())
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
                let number = number_of(&request);
                let order = orders.find(|order| order.number == number).expect("a customer has sent it");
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
                        Ok(false)
                            if lacks_undo(&request, version) || names_misfit(&request, order, version) =>
                        {
                            self.note_wait(&request, version);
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

    fn note_wait(&mut self, request: &RequestInfo, version: Version) {
        let number = number_of(request);
        self.waited.insert(number);

        match self.cancelled.get_mut(&number) {
            Some(cancel) if lacks_undo(request, version) => cancel.has_lacked_undo = true,
            Some(cancel) => cancel.has_lacked_fit = true,
            None => {}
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
        let is_cancelled = request.undo == Some(UndoState::Pending);

        match request.obstacle {
            Some(Obstacle::Refused) => {
                self.refused.insert(order.number);
                return self.resolve_refusal(order, request, &history().await).await;
            }
            Some(Obstacle::DroppedField) if overrides && order.case == Case::AddedField => {
                self.requests.accept_dropped_field(key).await?;
            }
            Some(Obstacle::NewStep) if overrides && has_harmless_step && step == HARMLESS_STEP => {
                self.requests.allow_step(key, step).await?;
            }
            Some(Obstacle::NewStep | Obstacle::UnreachedStep) if overrides && has_harmless_step => {
                let steps = self.requests.show(key).await?.map(|request| request.steps).unwrap_or_default();
                if !steps.iter().any(|step| step.name == HARMLESS_STEP && step.state == StepState::Started) {
                    return Ok(false);
                }
                self.requests.skip_step(key, HARMLESS_STEP).await?;
            }
            None if is_cancelled && error_of(request).contains("`--skip STEP`") => {
                // The workers must resolve each doubt by themselves, except that of a recorded error.
                let Some(step) = self.stopped_step(request).await? else { return Ok(false) };
                if step.state != StepState::Failed || has_effect(&history().await, order, &step) {
                    return Ok(false);
                }
                self.requests.skip_step(key, &step.name).await?;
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
        request: &RequestInfo,
        history: &History,
    ) -> Result<bool, CallError> {
        let Some(step) = self.stopped_step(request).await? else { return Ok(false) };
        let (key, name) = (request.key, &step.name);

        if has_effect(history, order, &step) {
            // The step can never get its value, so an undo could not start either.
            self.cancel(order.number, key, true).await?;
        } else if !step.needs_new_id {
            self.requests.allow_step(key, name).await?;
        } else if request.undo.is_some() && !step.is_undo {
            self.requests.skip_step(key, name).await?;
        } else {
            self.requests.allow_step_with_new_id(key, name).await?;
        }
        Ok(true)
    }

    /// Returns the step at which the last run has stopped. A step of the undo can have the name of an earlier one.
    async fn stopped_step(&self, request: &RequestInfo) -> Result<Option<StepInfo>, CallError> {
        let steps = self.requests.show(request.key).await?.map(|request| request.steps).unwrap_or_default();
        Ok(steps.into_iter().rfind(|step| request.step.as_ref() == Some(&step.name)))
    }

    async fn cancel(&mut self, number: u32, key: Uuid, skips_undo: bool) -> Result<(), CallError> {
        let sent_at = Instant::now();
        let result = match skips_undo {
            true => self.requests.cancel_without_undo(key).await,
            false => self.requests.cancel(key).await,
        };

        let has_no_effect =
            |error: &CallError| error.executed() == Executed::No || error.code() == Some(Code::NotFound);
        if result.as_ref().is_err_and(has_no_effect) {
            return result.map(drop);
        }

        let cancel = self.cancelled.entry(number).or_insert_with(|| Cancel::new(key, sent_at));
        cancel.skips_undo |= skips_undo;
        cancel.response.get_or_insert((Instant::now(), result?));
        Ok(())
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

/// The inverse of [`Order::request_id`] and [`Order::customer`].
fn number_of(request: &RequestInfo) -> u32 {
    let id = request.request_id.expect("the operator may read ids").as_u128() as u32;
    let customer = request.caller.as_deref().and_then(|name| name.strip_prefix("spiffe://shop/customer/"));
    let customer: u32 = customer.and_then(|number| number.parse().ok()).expect("a customer has sent it");

    (id - 1) * CUSTOMERS + customer
}

fn has_effect(history: &History, order: Order, step: &StepInfo) -> bool {
    history.rows(order.number).iter().any(|row| row.step == step.id)
}

fn error_of(request: &RequestInfo) -> &str {
    request.error.as_deref().unwrap_or_default()
}

/// Returns whether `version` need not fit the order, and the error names the step or field that differs.
fn names_misfit(request: &RequestInfo, order: Order, version: Version) -> bool {
    let needs_other_code = request.obstacle.is_some_and(|obstacle| obstacle != Obstacle::Refused);
    let is_named = |names: &[&str]| names.iter().any(|name| error_of(request).contains(name));

    let is_cancelled = request.undo == Some(UndoState::Pending);
    needs_other_code
        && (is_named(order.case.misfits(version))
            || is_cancelled && is_named(order.case.misfits_of_undo(version)))
}

/// Returns whether a cancelled order waits for a version with an undo, and its error has that reason.
fn lacks_undo(request: &RequestInfo, version: Version) -> bool {
    version == Version::WithoutUndo
        && request.undo == Some(UndoState::Pending)
        && error_of(request).contains("this code has no undo")
}
