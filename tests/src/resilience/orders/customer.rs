//! Places orders, and compares their responses with the rows of the database.

use std::time::Duration;

use rpcnet::{Reason, prelude::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};

use super::services::{CheckoutClient, Row, ShopError, TIERS, is_declined};
use crate::resilience::Metric;

/// The customers have their own identities, and use the same request ids.
pub(crate) const CUSTOMERS: u32 = 2;

/// Longer than all faults.
const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) struct Order {
    number: u32,
    result: Result<Row, CallError<ShopError>>,
    retries: usize,
    was_incomplete: bool,
}

/// Retries until the method responds. The clients belong to the customers in turn, and each retry uses the next one of its customer.
pub(crate) async fn place(clients: &[ResilientClient], number: u32) -> Order {
    let request_id = Uuid::from_u128(u128::from(1 + number / CUSTOMERS));
    let started_at = Instant::now();
    let (mut retries, mut was_incomplete) = (0, false);

    loop {
        let client = &clients[(number as usize + retries * CUSTOMERS as usize) % clients.len()];
        let result = CheckoutClient::new(client.clone()).place(request_id, number).await;

        match result.as_ref().err().and_then(CallError::reason) {
            Some(reason) if started_at.elapsed() < PATIENCE => {
                was_incomplete |= reason == Reason::StepIncomplete;
            }
            _ => return Order { number, result, retries, was_incomplete },
        }
        retries += 1;
        sleep(Duration::from_secs(1)).await;
    }
}

impl Order {
    /// Describes the order unless it has the right response and one row per tier, or none if its card is declined.
    pub(crate) fn violation(&self, rows: &[Row]) -> Option<String> {
        let Self { number, result, .. } = self;
        let expected = TIERS.map(|tier| Row { tier: tier.to_owned(), order: *number, charge: *number });
        let mut found = Vec::from_iter(rows.iter().filter(|row| row.order == *number).cloned());
        found.sort();

        let is_right = match result {
            Ok(row) => *row == expected[0] && found == expected,
            Err(CallError::App(ShopError::Declined)) => is_declined(*number) && found.is_empty(),
            Err(_) => false,
        };
        (!is_right).then(|| format!("order {number} has the result {result:?} and the rows {found:?}"))
    }
}

/// Also prints the first violations to standard error.
pub(crate) fn metrics(orders: &[Order], violations: &[String]) -> Vec<Metric> {
    violations.iter().take(10).for_each(|violation| eprintln!("{violation}"));
    let count = |filter: fn(&Order) -> bool| orders.iter().filter(|order| filter(order)).count();

    let wrong = "orders without exactly one charge, and charges without an order";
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
        Metric::with_goal("wrong_orders", wrong, violations.len(), "0", violations.is_empty()),
    ]
}
