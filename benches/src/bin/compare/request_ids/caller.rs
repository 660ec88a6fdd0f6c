//! Makes the calls of a variant.

use std::time::Duration;

use bytes::Bytes;
use rpcnet::{
    RequestStatus,
    prelude::*,
    requests::{RequestInfo, RequestsClient, UndoState},
};

use super::{
    Variant,
    handlers::{ByHandClient, CommittedClient, LinesClient, OrdersClient, ResultsClient},
    http::Connection,
};
use crate::{
    BoxError,
    load::Caller,
    services::messages::{Content, Echoed, Message},
};

/// The pause between two reads of a request. No call waits for the end of a run or of an undo.
const SHOW_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct VariantCaller {
    variant: Variant,
    clients: Clients,
    http: Connection,
    /// Is created by the first call, which brings the number of lines.
    input: Option<Input>,
}

struct Clients {
    lines: LinesClient<AnyChannel>,
    committed: CommittedClient<AnyChannel>,
    by_hand: ByHandClient<AnyChannel>,
    results: ResultsClient<AnyChannel>,
    orders: OrdersClient<AnyChannel>,
    requests: RequestsClient<AnyChannel>,
}

struct Input {
    message: Echoed<Message>,
    json: String,
    /// The request whose status the caller reads.
    finished: Uuid,
}

impl VariantCaller {
    pub(super) fn new(variant: Variant, channel: &AnyChannel, http: Connection) -> Self {
        let clients = Clients {
            lines: LinesClient::new(channel.clone()),
            committed: CommittedClient::new(channel.clone()),
            by_hand: ByHandClient::new(channel.clone()),
            results: ResultsClient::new(channel.clone()),
            orders: OrdersClient::new(channel.clone()),
            requests: RequestsClient::new(channel.clone(), "Orders/hold"),
        };
        Self { variant, clients, http, input: None }
    }
}

impl Clients {
    async fn prepare(&self, variant: Variant, lines: usize) -> Result<Input, BoxError> {
        let message = Message::new(Content::Lines(lines.try_into()?));
        let json = serde_json::json!({ "message": message }).to_string();

        let finished = Uuid::new_v4();
        match variant {
            Variant::Status => drop(self.orders.place(finished, message.clone()).await?),
            Variant::StatusByHand => drop(self.by_hand.book(finished.as_u128(), message.clone()).await?),
            _ => {}
        }
        Ok(Input { message: Echoed::new(message), json, finished })
    }

    async fn start_and_wait(&self, message: Message) -> Result<Message, BoxError> {
        let id = Uuid::new_v4();
        self.orders.start().place(id, message).await?;
        self.result(id).await
    }

    async fn result(&self, id: Uuid) -> Result<Message, BoxError> {
        match self.orders.status_within(Duration::from_secs(5)).place(id).await? {
            RequestStatus::Finished(Ok(message)) => Ok(message),
            _ => Err("the request has not succeeded".into()),
        }
    }

    async fn start_and_undo(&self, message: Message) -> Result<Message, BoxError> {
        let id = Uuid::new_v4();
        self.orders.start().hold(id, message.clone()).await?;
        self.wait_until(id, |request| request.failures > 0).await?;

        self.requests.cancel(id).await?;
        self.wait_until(id, |request| request.undo == Some(UndoState::Done)).await?;
        Ok(message)
    }

    async fn wait_until(&self, id: Uuid, condition: fn(&RequestInfo) -> bool) -> Result<(), BoxError> {
        while !condition(&self.requests.show(id).await?.ok_or("the request is not stored")?) {
            tokio::time::sleep(SHOW_INTERVAL).await;
        }
        Ok(())
    }
}

impl Caller for VariantCaller {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        let Self { variant, clients, http, input } = self;
        let Input { message, json, finished } = match input {
            Some(input) => input,
            None => input.insert(clients.prepare(*variant, payload.len()).await?),
        };
        let Clients { lines, committed, by_hand, results, orders, .. } = &*clients;

        match variant {
            Variant::Plain | Variant::Component | Variant::InProcess => {
                message.echo(|message| lines.plain(message)).await?;
            }
            Variant::Generated => message.echo(|message| lines.generated(message)).await?,
            Variant::Supplied => message.echo(|message| lines.supplied(Uuid::new_v4(), message)).await?,
            Variant::HttpPlain => drop(http.post("/api/Lines/plain", "", json).await?),
            Variant::HttpKeyed => {
                let key = format!("Idempotency-Key: {}\r\n", Uuid::new_v4());
                http.post("/api/Lines/supplied", &key, json).await?;
            }
            Variant::RedisByHand | Variant::RecordByHand | Variant::CommitByHand => {
                message.echo(|message| by_hand.book(Uuid::new_v4().as_u128(), message)).await?;
            }
            Variant::Commit => message.echo(|message| committed.book(Uuid::new_v4(), message)).await?,
            Variant::Durable => message.echo(|message| orders.place(Uuid::new_v4(), message)).await?,
            Variant::Start => message.echo(|message| clients.start_and_wait(message)).await?,
            Variant::Status => message.echo(|_| clients.result(*finished)).await?,
            Variant::StatusByHand => message.echo(|_| results.find(finished.as_u128())).await?,
            Variant::Undo => message.echo(|message| clients.start_and_undo(message)).await?,
        }
        Ok(payload.len())
    }
}
