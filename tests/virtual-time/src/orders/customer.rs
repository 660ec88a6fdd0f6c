//! Places orders, and compares their responses with the rows of the database.

use std::time::Duration;

use rpcnet::{Code, Reason, prelude::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};

use super::{
    rows::OrderRows,
    services::{CheckoutClient, Row, ShopError, is_declined},
};
use crate::Metric;

/// The customers have their own identities, and use the same request ids.
pub const CUSTOMERS: u32 = 2;

/// The pause between two retries grows up to this time, which is well within the window.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time after the end of an outage in which an order must finish. Longer than all other faults.
const PATIENCE: Duration = Duration::from_secs(120);

/// An order with its result.
pub struct Order {
    number: u32,
    result: Result<Row, CallError<ShopError>>,
    retries: usize,
    was_incomplete: bool,
    was_postponed: bool,
}

pub(super) fn request_id(order: u32) -> Uuid {
    Uuid::from_u128(u128::from(1 + order / CUSTOMERS))
}

/// Retries until the method responds. The clients belong to the customers in turn, and each retry uses the next one of its customer.
pub async fn place(clients: &[ResilientClient], number: u32, outage: Duration) -> Order {
    let started_at = Instant::now();
    let (mut retries, mut was_incomplete) = (0, false);

    loop {
        let client = &clients[(number as usize + retries * CUSTOMERS as usize) % clients.len()];
        let result = CheckoutClient::new(client.clone()).place(request_id(number), number).await;

        match result.as_ref().err().and_then(CallError::reason) {
            Some(reason) if started_at.elapsed() < outage + PATIENCE => {
                was_incomplete |= reason == Reason::StepIncomplete;
            }
            _ => return Order { retries, was_incomplete, ..Order::new(number, result) },
        }
        retries += 1;
        let elapsed = started_at.elapsed();
        let pause = (elapsed / 4).min(outage.saturating_sub(elapsed));
        sleep(pause.clamp(Duration::from_secs(1), PAUSE_MAX)).await;
    }
}

impl Order {
    /// Creates an order that has needed no retry.
    pub fn new(number: u32, result: Result<Row, CallError<ShopError>>) -> Self {
        Self { number, result, retries: 0, was_incomplete: false, was_postponed: false }
    }

    fn is_unfinished(&self) -> bool {
        self.result.as_ref().is_err_and(|error| error.status().is_some())
    }

    /// Retries an order whose customer has given up.
    pub async fn finish(self, clients: &[ResilientClient]) -> Self {
        if !self.is_unfinished() {
            return self;
        }
        let Self { result, retries, .. } = place(clients, self.number, Duration::ZERO).await;
        Self { result, retries: self.retries + retries, was_postponed: true, ..self }
    }

    /// Describes the order unless it has the right response, one row per tier and the rows of its sellers, or none if its card is declined.
    pub fn violation(&self, rows: &[Row]) -> Option<Violation> {
        let Self { number, result, .. } = self;
        let rows = OrderRows::select(*number, rows);

        let is_right = match result {
            Ok(row) => rows.receipt() == Some(row),
            Err(CallError::App(ShopError::Declined)) => is_declined(*number) && rows.is_empty(),
            Err(_) => false,
        };
        let can_finish = self.is_unfinished()
            && result.as_ref().is_err_and(|error| error.code() != Some(Code::FailedPrecondition))
            && rows.can_finish();

        let text = format!("order {number} has the result {result:?} and the rows {rows}");
        (!is_right).then_some(Violation { can_finish, text })
    }
}

/// An order that is wrong or unfinished.
#[derive(Clone)]
pub struct Violation {
    /// Whether the order only lacks a further retry. Otherwise it has a repeated or foreign row, or a wrong final result.
    pub can_finish: bool,
    /// The result and the rows of the order.
    pub text: String,
}

/// Also prints the first violations to standard error.
pub fn metrics(orders: &[Order], violations: &[Violation]) -> Vec<Metric> {
    let (unfinished, wrong): (Vec<_>, Vec<_>) = violations.iter().partition(|violation| violation.can_finish);
    wrong.iter().chain(&unfinished).take(10).for_each(|violation| eprintln!("{}", violation.text));
    let count = |filter: fn(&Order) -> bool| orders.iter().filter(|order| filter(order)).count();

    vec![
        Metric::informational("orders", "orders with steps", orders.len()),
        Metric::informational(
            "retried_orders",
            "orders that their customer has retried",
            count(|order| order.retries > 0),
        ),
        Metric::informational(
            "incomplete_orders",
            "orders that got `StepIncomplete`",
            count(|order| order.was_incomplete),
        ),
        Metric::informational(
            "postponed_orders",
            "orders that were retried again after the load",
            count(|order| order.was_postponed),
        ),
        Metric::with_goal(
            "unfinished_orders",
            "orders that still need a retry",
            unfinished.len(),
            "0",
            unfinished.is_empty(),
        ),
        Metric::with_goal(
            "wrong_orders",
            "orders with a repeated effect or a wrong final result",
            wrong.len(),
            "0",
            wrong.is_empty(),
        ),
    ]
}
