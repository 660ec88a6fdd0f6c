//! The calls of a customer: one attempt to place or start an order, and the queries for its status.

use std::{ops::Range, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use rpcnet::{CallError, RequestStatus};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep, timeout};

use super::{
    checkout::{CheckoutClient, NewCheckoutClient},
    history::Row,
    order::{Case, Order, REBATE},
    services::ShopError,
};

/// The time for which a customer waits for the status of an order that it has not sent yet.
const FIRST_QUERY_TIMEOUT: Duration = Duration::from_millis(50);

/// The number of queries with which a customer follows its order.
const QUERIES: usize = 4;

/// The attempts of the last query. A client can still avoid a worker that a deployment has replaced.
const LAST_QUERY_ATTEMPTS: usize = 10;
const LAST_QUERY_PAUSE: Duration = Duration::from_secs(1);

pub(super) type Status = RequestStatus<Row, ShopError>;

/// An order that its customer has sent.
#[derive(Debug, Clone)]
pub struct PlacedOrder {
    /// The argument of the call.
    pub order: Order,
    /// The end of the call.
    pub reply: Reply,
    pub(super) sent_at: Instant,
    /// Its status before the call. The other customer can have sent the same request id.
    pub(super) first_status: Option<Status>,
    /// The later queries that have a response. Each one follows the response of the one before it.
    pub queries: Vec<Query>,
    /// The result of the query after the end of all orders.
    pub(super) last_query: Option<Result<Query, CallError>>,
}

/// The end of the call that sends an order.
#[derive(Debug, Clone)]
pub enum Reply {
    /// The customer has left before the call returned.
    Left,
    /// `start` has confirmed that the order is stored.
    Started,
    /// The order has finished.
    Receipt(Row),
    /// The call or the order has failed.
    Error(CallError<ShopError>),
}

/// A call of `status` that has a response.
#[derive(Debug, Clone)]
pub struct Query {
    /// From the call to its response.
    pub time: Range<Instant>,
    /// The time for which the worker may wait for the end of the order.
    pub wait: Duration,
    /// The response.
    pub status: RequestStatus<Row, ShopError>,
}

/// Sends an order in a single attempt, and leaves after `patience`. `clients` has one client per customer.
pub async fn place_once(clients: &[ResilientClient], order: Order, patience: Duration) -> PlacedOrder {
    let (client, id) = (client_of(clients, order).attempts_max(1), order.request_id());

    let call = async {
        let result = match order.case {
            Case::Discount => NewCheckoutClient::new(client).place(id, order, Some(REBATE)).await,
            _ => CheckoutClient::new(client).place(id, order).await,
        };
        result.map_or_else(Reply::Error, Reply::Receipt)
    };
    PlacedOrder::send(order, patience, call).await
}

async fn start_once(clients: &[ResilientClient], order: Order, patience: Duration) -> PlacedOrder {
    let (client, id) = (client_of(clients, order).attempts_max(1), order.request_id());

    let call = async {
        let result = match order.case {
            Case::Discount => NewCheckoutClient::new(client).start().place(id, order, Some(REBATE)).await,
            _ => CheckoutClient::new(client).start().place(id, order).await,
        };
        match result {
            Ok(()) => Reply::Started,
            Err(error) => {
                Reply::Error(error.status().expect("`start` has no error of the method").clone().into())
            }
        }
    };
    PlacedOrder::send(order, patience, call).await
}

/// Like [`place_once`], but uses `start` for each second order. A quarter of the customers ask for the status first.
pub async fn place_or_start(
    clients: &[ResilientClient],
    order: Order,
    patience: Duration,
    random: &mut Rng,
) -> PlacedOrder {
    let mut first_status = None;
    if random.u8(..4) == 0 {
        let query = ask(clients, order, draw_wait(FIRST_QUERY_TIMEOUT, random));
        if let Ok(Ok(query)) = timeout(FIRST_QUERY_TIMEOUT, query).await {
            first_status = Some(query.status);
        }
    }

    let placed = match random.bool() {
        true => start_once(clients, order, patience).await,
        false => place_once(clients, order, patience).await,
    };
    PlacedOrder { first_status, ..placed }
}

/// Asks for the status of each order. All orders must have ended, and no fault may last.
pub async fn ask_last(clients: &[ResilientClient], orders: &mut [PlacedOrder]) {
    let ask_until_response = async |placed: &mut PlacedOrder| {
        for _ in 0..LAST_QUERY_ATTEMPTS {
            let result = ask(clients, placed.order, Duration::ZERO).await;
            if placed.last_query.insert(result).is_ok() {
                return;
            }
            sleep(LAST_QUERY_PAUSE).await;
        }
    };
    join_all(orders.iter_mut().map(ask_until_response)).await;
}

impl PlacedOrder {
    /// Creates an order without queries.
    pub fn new(order: Order, reply: Reply) -> Self {
        Self {
            order,
            reply,
            sent_at: Instant::now(),
            first_status: None,
            queries: Vec::new(),
            last_query: None,
        }
    }

    async fn send(order: Order, patience: Duration, call: impl Future<Output = Reply>) -> Self {
        let mut placed = Self::new(order, Reply::Left);
        if let Ok(reply) = timeout(patience, Box::pin(call)).await {
            placed.reply = reply;
        }
        placed
    }

    /// Returns whether the call has returned a receipt or a final error.
    pub fn has_result(&self) -> bool {
        matches!(self.reply, Reply::Receipt(_) | Reply::Error(CallError::App(ShopError::Refused)))
    }

    /// Asks for the status four times, each after a pause of up to `time_max`. Half of the queries wait for up to that time.
    pub async fn follow(&mut self, clients: &[ResilientClient], time_max: Duration, random: &mut Rng) {
        for _ in 0..QUERIES {
            // Most states last for less than 100 ms.
            sleep(time_max.mul_f64(random.f64().powi(3))).await;

            // A query may fail during a fault.
            if let Ok(query) = ask(clients, self.order, draw_wait(time_max, random)).await {
                self.queries.push(query);
            }
        }
    }

    /// Returns each query after the call that has a response.
    pub(super) fn all_queries(&self) -> impl Iterator<Item = &Query> {
        self.queries.iter().chain(self.last_query.iter().flatten())
    }
}

fn draw_wait(time_max: Duration, random: &mut Rng) -> Duration {
    if random.bool() { Duration::ZERO } else { time_max.mul_f64(random.f64()) }
}

async fn ask(clients: &[ResilientClient], order: Order, wait: Duration) -> Result<Query, CallError> {
    let checkout = CheckoutClient::new(client_of(clients, order).clone());

    let sent_at = Instant::now();
    let status = Box::pin(checkout.status_within(wait).place(order.request_id())).await?;
    Ok(Query { time: sent_at..Instant::now(), wait, status })
}

fn client_of(clients: &[ResilientClient], order: Order) -> &ResilientClient {
    &clients[order.customer() as usize]
}
