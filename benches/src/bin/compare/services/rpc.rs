//! The workloads in RpcNet.

use std::net::SocketAddr;

use bytes::Bytes;
use rpcnet::{CacheLimits, Channel, Server, prelude::*};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    messages::{self, Backend, Echoed, Line, Message},
    workload::{Pattern, Types, Workload},
};
use crate::{BoxError, load::Caller, process::System};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Versioned {
    message: Message,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sparse {
    message: Message,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    coupon: Option<String>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tagged {
    message: Message,
    payment: Payment,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Payment {
    #[default]
    Invoice,
    Card {
        last_digits: u16,
    },
}

#[rpc_trait]
pub(crate) trait Shop {
    /// Returns `line` from another task.
    async fn query(&self, line: Line) -> rpcnet::Result<Line>;

    /// Returns `line`.
    async fn line(&self, line: Line) -> rpcnet::Result<Line>;

    /// Returns `line`, and records the response.
    async fn keyed(&self, request_id: Uuid, line: Line) -> rpcnet::Result<Line>;

    /// Returns `message`.
    async fn plain(&self, message: Message) -> rpcnet::Result<Message>;

    /// Returns `message`.
    async fn versioned(&self, message: Versioned) -> rpcnet::Result<Versioned>;

    /// Returns `message`.
    async fn sparse(&self, message: Sparse) -> rpcnet::Result<Sparse>;

    /// Returns `message`.
    async fn tagged(&self, message: Tagged) -> rpcnet::Result<Tagged>;

    /// Streams items until the client stops reading.
    async fn download(&self) -> rpcnet::Result<Streaming<Bytes>>;
}

/// The next version of the service.
mod newer {
    use super::{Deserialize, Message, Serialize, rpc_trait};

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(crate) struct Versioned {
        pub(super) message: Message,
        pub(super) coupon: Option<String>,
    }

    #[rpc_trait]
    pub(crate) trait Shop {
        /// Returns `message`.
        async fn versioned(&self, message: Versioned) -> rpcnet::Result<Versioned>;
    }
}

impl Shop for Backend {
    async fn query(&self, line: Line) -> rpcnet::Result<Line> {
        Ok(Backend::query(self, line).await)
    }

    async fn line(&self, line: Line) -> rpcnet::Result<Line> {
        Ok(line)
    }

    async fn keyed(&self, _request_id: Uuid, line: Line) -> rpcnet::Result<Line> {
        Ok(line)
    }

    async fn plain(&self, message: Message) -> rpcnet::Result<Message> {
        Ok(message)
    }

    async fn versioned(&self, message: Versioned) -> rpcnet::Result<Versioned> {
        Ok(message)
    }

    async fn sparse(&self, message: Sparse) -> rpcnet::Result<Sparse> {
        Ok(message)
    }

    async fn tagged(&self, message: Tagged) -> rpcnet::Result<Tagged> {
        Ok(message)
    }

    async fn download(&self) -> rpcnet::Result<Streaming<Bytes>> {
        Ok(Streaming::iter(std::iter::repeat(messages::stream_item())))
    }
}

/// RpcNet with default settings, except for the number of records.
pub(crate) struct RpcNet(pub(crate) Workload);

pub(crate) struct ShopCaller {
    client: ShopClient<Channel>,
    call: Call,
}

enum Call {
    Query(Echoed<Line>),
    Line(Echoed<Line>),
    Keyed(Echoed<Line>),
    Plain(Echoed<Message>),
    Newer(newer::ShopClient<Channel>, Echoed<newer::Versioned>),
    Sparse(Echoed<Sparse>),
    Tagged(Echoed<Tagged>),
    Download(Streaming<Bytes>),
}

impl System for RpcNet {
    type Caller = ShopCaller;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        // The default would be reached within a second.
        let mut records = CacheLimits::default();
        records.entries_max = 100_000_000;
        records.caller_percent = 100;

        let server = Server::builder().service(ShopServer::new(Backend::spawn())).cache_limits(records);
        let server = server.bind("127.0.0.1:0").await?;
        let address = server.local_addr().socket_addr().ok_or("the server does not listen on TCP")?;
        tokio::spawn(server.serve());
        Ok(address)
    }

    async fn connect(&self, to: SocketAddr, callers: usize) -> Result<Vec<ShopCaller>, BoxError> {
        let Workload { pattern, types } = self.0;
        let channels = pattern.connect(callers, async || Ok(Channel::connect(to).await?)).await?;

        let mut callers = Vec::new();
        for channel in channels {
            let client = ShopClient::new(channel.clone());
            let call = match pattern {
                Pattern::Waiting => Call::Query(Echoed::new(Line::new(1))),
                Pattern::Connections => Call::Line(Echoed::new(Line::new(1))),
                Pattern::Keyed => Call::Keyed(Echoed::new(Line::new(1))),
                Pattern::Echo(content) => Call::echo(Message::new(content), types, channel),
                Pattern::Stream { .. } => Call::Download(client.download().await?),
            };
            callers.push(ShopCaller { client, call });
        }
        Ok(callers)
    }
}

impl Call {
    fn echo(message: Message, types: Types, channel: Channel) -> Self {
        match types {
            Types::Plain => Self::Plain(Echoed::new(message)),
            Types::Newer => {
                let message = newer::Versioned { message, coupon: None };
                Self::Newer(newer::ShopClient::new(channel), Echoed::new(message))
            }
            Types::Sparse => Self::Sparse(Echoed::new(Sparse { message, coupon: None })),
            Types::Tagged => {
                Self::Tagged(Echoed::new(Tagged { message, payment: Payment::Card { last_digits: 4242 } }))
            }
        }
    }
}

impl Caller for ShopCaller {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        let client = &self.client;
        match &mut self.call {
            Call::Query(line) => line.echo(|line| client.query(line)).await?,
            Call::Line(line) => line.echo(|line| client.line(line)).await?,
            Call::Keyed(line) => line.echo(|line| client.keyed(Uuid::new_v4(), line)).await?,
            Call::Plain(message) => message.echo(|message| client.plain(message)).await?,
            Call::Newer(client, message) => message.echo(|message| client.versioned(message)).await?,
            Call::Sparse(message) => message.echo(|message| client.sparse(message)).await?,
            Call::Tagged(message) => message.echo(|message| client.tagged(message)).await?,
            Call::Download(items) => drop(items.next().await.ok_or("the stream ended")??),
        }
        Ok(payload.len())
    }
}
