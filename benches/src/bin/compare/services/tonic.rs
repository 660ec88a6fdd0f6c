//! The workloads in tonic. The service is hand-written, like the code that tonic's generator produces.

use std::{
    convert::Infallible,
    net::SocketAddr,
    path::PathBuf,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{future::BoxFuture, stream};
use http::uri::PathAndQuery;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    client::Grpc as Client,
    server::{Grpc, NamedService},
    transport::{
        Certificate, Channel, ClientTlsConfig, Endpoint, Identity, ServerTlsConfig,
        server::{Server, TcpIncoming},
    },
};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::{
    messages::{self, Backend, Echoed, Line, Message},
    workload::{Task, Workload},
};
use crate::{
    BoxError,
    load::{Caller, LoadResult},
    net::{CHAIN, KEY, ROOTS, SECURITY_VARIABLE},
    process::System,
};

const QUERY: &str = "/bench.Shop/Query";
const LINE: &str = "/bench.Shop/Line";
const PLAIN: &str = "/bench.Shop/Plain";
const DOWNLOAD: &str = "/bench.Shop/Download";
const FILE: &str = "/bench.Shop/File";
const BLOCK: &str = "/bench.Shop/Block";

#[derive(Clone)]
struct Shop(Backend);

impl NamedService for Shop {
    const NAME: &'static str = "bench.Shop";
}

impl Service<http::Request<Body>> for Shop {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path() {
            QUERY => Box::pin(serve_query(self.0.clone(), request)),
            LINE => Box::pin(serve_echo::<Line>(request)),
            PLAIN => Box::pin(serve_echo::<Message>(request)),
            DOWNLOAD => Box::pin(serve_items(usize::MAX, request)),
            FILE => Box::pin(serve_items(messages::FILE_ITEMS, request)),
            BLOCK => Box::pin(serve_block(request)),
            _ => Box::pin(async { Ok(Status::unimplemented("unknown method").into_http()) }),
        }
    }
}

type Served = Result<http::Response<Body>, Infallible>;

async fn serve_query(backend: Backend, request: http::Request<Body>) -> Served {
    let backend = &backend;
    let handler = service_fn(move |request: Request<Line>| async move {
        Ok::<_, Status>(Response::new(backend.query(request.into_inner()).await))
    });
    Ok(Grpc::new(ProstCodec::<Line, Line>::default()).unary(handler, request).await)
}

async fn serve_echo<T: prost::Message + Default + 'static>(request: http::Request<Body>) -> Served {
    let handler =
        service_fn(|request: Request<T>| async { Ok::<_, Status>(Response::new(request.into_inner())) });
    Ok(Grpc::new(ProstCodec::<T, T>::default()).unary(handler, request).await)
}

async fn serve_block(request: http::Request<Body>) -> Served {
    let handler = service_fn(|_: Request<()>| async {
        messages::block();
        Ok::<_, Status>(Response::new(()))
    });
    Ok(Grpc::new(ProstCodec::<(), ()>::default()).unary(handler, request).await)
}

async fn serve_items(count: usize, request: http::Request<Body>) -> Served {
    let handler = service_fn(move |_: Request<()>| async move {
        let items = std::iter::repeat_n(Ok::<_, Status>(messages::stream_item()), count);
        Ok::<_, Status>(Response::new(stream::iter(items)))
    });
    Ok(Grpc::new(ProstCodec::<Bytes, ()>::default()).server_streaming(handler, request).await)
}

/// The workload, and the servers.
pub(crate) struct Tonic(pub(crate) Workload, pub(crate) Vec<SocketAddr>);

impl Tonic {
    /// Returns the certificate of this process and the roots, if the workload has TLS.
    fn certificates(&self) -> Result<Option<(Identity, Certificate)>, BoxError> {
        if !self.0.has_tls {
            return Ok(None);
        }

        let security_file = PathBuf::from(std::env::var(SECURITY_VARIABLE)?);
        let read = |name| std::fs::read(security_file.with_file_name(name));
        Ok(Some((Identity::from_pem(read(CHAIN)?, read(KEY)?), Certificate::from_pem(read(ROOTS)?))))
    }

    fn endpoint(&self, server: SocketAddr) -> Result<Endpoint, BoxError> {
        let endpoint = match self.certificates()? {
            Some((identity, roots)) => Endpoint::from_shared(format!("https://{server}"))?
                .tls_config(ClientTlsConfig::new().identity(identity).ca_certificate(roots))?,
            None => Endpoint::from_shared(format!("http://{server}"))?,
        };
        Ok(endpoint.tcp_nodelay(true))
    }
}

pub(crate) enum ShopCaller {
    Line(Client<Channel>, &'static str, Echoed<Line>),
    Plain(Client<Channel>, Echoed<Message>),
    Download(Box<Streaming<Bytes>>),
    File(Client<Channel>),
    Block(Client<Channel>),
}

impl System for Tonic {
    type Caller = ShopCaller;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?.with_nodelay(Some(true));
        let address = incoming.local_addr()?;

        let mut server = Server::builder();
        if let Some((identity, roots)) = self.certificates()? {
            server = server.tls_config(ServerTlsConfig::new().identity(identity).client_ca_root(roots))?;
        }
        tokio::spawn(server.add_service(Shop(Backend::spawn())).serve_with_incoming(incoming));
        Ok(address)
    }

    async fn connect(&self, _: SocketAddr, callers: usize) -> Result<Vec<ShopCaller>, BoxError> {
        let endpoints = self.1.iter().map(|server| self.endpoint(*server)).collect::<Result<Vec<_>, _>>()?;
        let connect = async || match &endpoints[..] {
            [only] => Ok(Client::new(only.connect().await?)),
            all => Ok(Client::new(Channel::balance_list(all.iter().cloned()))),
        };
        let clients = self.0.pattern.connect(callers, connect).await?;

        let mut callers = Vec::new();
        for mut client in clients {
            callers.push(match self.0.pattern.task(callers.len()) {
                Task::Query => ShopCaller::Line(client, QUERY, Echoed::new(Line::new(1))),
                Task::Line | Task::Keyed => ShopCaller::Line(client, LINE, Echoed::new(Line::new(1))),
                Task::Echo(content) => ShopCaller::Plain(client, Echoed::new(Message::new(content))),
                Task::Download => ShopCaller::Download(Box::new(open(&mut client, DOWNLOAD).await?)),
                Task::File => ShopCaller::File(client),
                Task::Block => ShopCaller::Block(client),
            });
        }
        Ok(callers)
    }

    async fn drive(
        &self,
        callers: &mut Vec<Self::Caller>,
        _: &Bytes,
        length: Duration,
    ) -> Result<LoadResult, BoxError> {
        super::drive(self.0.pattern, callers, length).await
    }
}

async fn open(client: &mut Client<Channel>, path: &'static str) -> Result<Streaming<Bytes>, BoxError> {
    client.ready().await?;
    let path = PathAndQuery::from_static(path);
    Ok(client.server_streaming(Request::new(()), path, ProstCodec::default()).await?.into_inner())
}

async fn unary<T>(client: &mut Client<Channel>, path: &'static str, message: T) -> Result<T, BoxError>
where
    T: prost::Message + Default + 'static,
{
    client.ready().await?;
    let path = PathAndQuery::from_static(path);
    Ok(client.unary(Request::new(message), path, ProstCodec::default()).await?.into_inner())
}

impl Caller for ShopCaller {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        match self {
            Self::Line(client, path, line) => line.echo(|line| unary(client, path, line)).await?,
            Self::Plain(client, message) => message.echo(|message| unary(client, PLAIN, message)).await?,
            Self::Download(items) => drop(items.message().await?.ok_or("the stream ended")?),
            Self::File(client) => {
                let mut items = open(client, FILE).await?;
                for _ in 0..messages::FILE_ITEMS {
                    items.message().await?.ok_or("the stream ended")?;
                }
            }
            Self::Block(client) => {
                unary(client, BLOCK, ()).await?;
                messages::pause().await;
            }
        }
        Ok(payload.len())
    }
}
