//! The tonic version of the service in the page "From tonic".

use std::{error::Error, net::SocketAddr, time::Duration};

use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Request, Response, Status,
    transport::server::{Server, TcpIncoming},
};

mod pb {
    tonic::include_proto!("stock");
}

use pb::{
    AvailableRequest, Count, ReserveRequest, WatchRequest,
    stock_client::StockClient,
    stock_server::{Stock, StockServer},
};

struct StockService {
    pieces: watch::Sender<u32>,
}

#[tonic::async_trait]
impl Stock for StockService {
    async fn available(&self, _: Request<AvailableRequest>) -> Result<Response<Count>, Status> {
        Ok(Response::new(Count { pieces: *self.pieces.borrow() }))
    }

    async fn reserve(&self, request: Request<ReserveRequest>) -> Result<Response<Count>, Status> {
        let pieces = request.into_inner().pieces;
        let mut result = Err(Status::failed_precondition("out of stock"));
        self.pieces.send_if_modified(|left| {
            result = left
                .checked_sub(pieces)
                .ok_or_else(|| Status::failed_precondition(format!("only {left} left")));
            result.as_ref().is_ok_and(|rest| std::mem::replace(left, *rest) != *rest)
        });
        Ok(Response::new(Count { pieces: result? }))
    }

    type WatchStream = ReceiverStream<Result<Count, Status>>;

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let mut pieces = self.pieces.subscribe();
        let (sender, receiver) = mpsc::channel(16);
        tokio::spawn(async move {
            loop {
                let count = Count { pieces: *pieces.borrow_and_update() };
                if sender.send(Ok(count)).await.is_err() || pieces.changed().await.is_err() {
                    break;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

async fn serve(service: StockService) -> Result<SocketAddr, Box<dyn Error>> {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?;
    let address = incoming.local_addr()?;
    tokio::spawn(Server::builder().add_service(StockServer::new(service)).serve_with_incoming(incoming));
    Ok(address)
}

// ANCHOR: client
async fn order(stock: &mut StockClient<tonic::transport::Channel>, pieces: u32) -> Result<String, Status> {
    let mut request = Request::new(ReserveRequest { pieces });
    request.set_timeout(Duration::from_secs(2));
    match stock.reserve(request).await {
        Ok(left) => Ok(format!("reserved, {} left", left.into_inner().pieces)),
        // The number of pieces is only part of the text, unless both ends encode details themselves.
        Err(status) if status.code() == Code::FailedPrecondition => Ok(status.message().to_owned()),
        // The pieces may be reserved or not: `DeadlineExceeded`, `Unavailable` and `Cancelled` do not tell.
        Err(status) => Err(status),
    }
}
// ANCHOR_END: client

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = serve(StockService { pieces: watch::Sender::new(7) }).await?;
    let mut stock = StockClient::connect(format!("http://{address}")).await?;
    println!("{} left", stock.available(AvailableRequest {}).await?.into_inner().pieces);
    let mut changes = stock.watch(WatchRequest {}).await?.into_inner();
    assert_eq!(changes.message().await?, Some(Count { pieces: 7 }));
    println!("{}", order(&mut stock, 5).await?);
    println!("{}", order(&mut stock, 5).await?);
    assert_eq!(changes.message().await?, Some(Count { pieces: 2 }));
    Ok(())
}
