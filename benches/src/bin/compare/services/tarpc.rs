//! The workloads in tarpc, with bincode over TCP.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures::StreamExt;
use tarpc::{
    client,
    context::{self, Context},
    serde_transport::tcp,
    server::{BaseChannel, Channel},
    tokio_serde::formats::Bincode,
};

use super::{
    messages::{self, Backend, Echoed, Line, Message},
    workload::{Pattern, Task},
};
use crate::{
    BoxError,
    load::{Caller, LoadResult},
    process::System,
};

#[tarpc::service]
pub(crate) trait Shop {
    /// Returns `line` from another task.
    async fn query(line: Line) -> Line;
    /// Returns `line`.
    async fn line(line: Line) -> Line;
    /// Returns `message`.
    async fn plain(message: Message) -> Message;
    /// Blocks its thread.
    async fn block();
}

impl Shop for Backend {
    async fn query(self, _: Context, line: Line) -> Line {
        Backend::query(&self, line).await
    }

    async fn line(self, _: Context, line: Line) -> Line {
        line
    }

    async fn plain(self, _: Context, message: Message) -> Message {
        message
    }

    async fn block(self, _: Context) {
        messages::block();
    }
}

/// The pattern, and the servers that each caller calls in turn.
pub(crate) struct Tarpc(pub(crate) Pattern, pub(crate) Vec<SocketAddr>);

pub(crate) struct ShopCaller {
    clients: Vec<ShopClient>,
    turn: usize,
    call: Call,
}

enum Call {
    Query(Echoed<Line>),
    Line(Echoed<Line>),
    Plain(Echoed<Message>),
    Block,
}

impl System for Tarpc {
    type Caller = ShopCaller;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        let mut incoming = tcp::listen("127.0.0.1:0", Bincode::default).await?;
        let address = incoming.local_addr();
        let backend = Backend::spawn();

        tokio::spawn(async move {
            while let Some(Ok(transport)) = incoming.next().await {
                transport.get_ref().set_nodelay(true)?;
                let requests = BaseChannel::with_defaults(transport).execute(backend.clone().serve());
                tokio::spawn(requests.for_each(|request| async {
                    tokio::spawn(request);
                }));
            }
            Ok::<_, std::io::Error>(())
        });
        Ok(address)
    }

    async fn connect(&self, _: SocketAddr, callers: usize) -> Result<Vec<ShopCaller>, BoxError> {
        let connect = async || {
            let mut clients = Vec::new();
            for server in &self.1 {
                let transport = tcp::connect(server, Bincode::default).await?;
                transport.get_ref().set_nodelay(true)?;
                clients.push(ShopClient::new(client::Config::default(), transport).spawn());
            }
            Ok(clients)
        };
        let caller = |(turn, clients)| {
            let call = match self.0.task(turn) {
                Task::Query => Call::Query(Echoed::new(Line::new(1))),
                Task::Line | Task::Keyed => Call::Line(Echoed::new(Line::new(1))),
                Task::Echo(content) => Call::Plain(Echoed::new(Message::new(content))),
                Task::Block => Call::Block,
                Task::Download | Task::File => return Err("tarpc has no streams".into()),
            };
            Ok(ShopCaller { clients, turn, call })
        };
        self.0.connect(callers, connect).await?.into_iter().enumerate().map(caller).collect()
    }

    async fn drive(
        &self,
        callers: &mut Vec<Self::Caller>,
        _: &Bytes,
        length: Duration,
    ) -> Result<LoadResult, BoxError> {
        super::drive(self.0, callers, length).await
    }
}

impl Caller for ShopCaller {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        self.turn += 1;
        let (client, context) = (&self.clients[self.turn % self.clients.len()], context::current());

        match &mut self.call {
            Call::Query(line) => line.echo(|line| client.query(context, line)).await?,
            Call::Line(line) => line.echo(|line| client.line(context, line)).await?,
            Call::Plain(message) => message.echo(|message| client.plain(context, message)).await?,
            Call::Block => {
                client.block(context).await?;
                messages::pause().await;
            }
        }
        Ok(payload.len())
    }
}
