//! The workloads in tarpc, with bincode over TCP.

use std::net::SocketAddr;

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
    messages::{Backend, Echoed, Line, Message},
    workload::Pattern,
};
use crate::{BoxError, load::Caller, process::System};

#[tarpc::service]
pub(crate) trait Shop {
    /// Returns `line` from another task.
    async fn query(line: Line) -> Line;
    /// Returns `line`.
    async fn line(line: Line) -> Line;
    /// Returns `message`.
    async fn plain(message: Message) -> Message;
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
}

pub(crate) struct Tarpc(pub(crate) Pattern);

pub(crate) enum ShopCaller {
    Query(ShopClient, Echoed<Line>),
    Line(ShopClient, Echoed<Line>),
    Plain(ShopClient, Echoed<Message>),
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

    async fn connect(&self, to: SocketAddr, callers: usize) -> Result<Vec<ShopCaller>, BoxError> {
        let connect = async || {
            let transport = tcp::connect(to, Bincode::default).await?;
            transport.get_ref().set_nodelay(true)?;
            Ok(ShopClient::new(client::Config::default(), transport).spawn())
        };
        let caller = |client| match self.0 {
            Pattern::Waiting => Ok(ShopCaller::Query(client, Echoed::new(Line::new(1)))),
            Pattern::Connections | Pattern::Keyed => Ok(ShopCaller::Line(client, Echoed::new(Line::new(1)))),
            Pattern::Echo(content) => Ok(ShopCaller::Plain(client, Echoed::new(Message::new(content)))),
            Pattern::Stream { .. } => Err("tarpc has no streams".into()),
        };
        self.0.connect(callers, connect).await?.into_iter().map(caller).collect()
    }
}

impl Caller for ShopCaller {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        let context = context::current();
        match self {
            Self::Query(client, line) => line.echo(|line| client.query(context, line)).await?,
            Self::Line(client, line) => line.echo(|line| client.line(context, line)).await?,
            Self::Plain(client, message) => message.echo(|message| client.plain(context, message)).await?,
        }
        Ok(payload.len())
    }
}
