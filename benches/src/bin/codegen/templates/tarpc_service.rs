//! One service over tarpc.

use futures::StreamExt;
use tarpc::{
    client, context,
    serde_transport::tcp,
    server::{BaseChannel, Channel},
    tokio_serde::formats::Bincode,
};

use crate::types::*;

#[tarpc::service]
pub trait Sample {
    // {declarations}
}

#[derive(Clone)]
struct Worker;

impl Sample for Worker {
    // {methods}
}

pub async fn serve() -> std::io::Result<SampleClient> {
    let mut incoming = tcp::listen("127.0.0.1:0", Bincode::default).await?;
    let address = incoming.local_addr();
    tokio::spawn(async move {
        while let Some(Ok(transport)) = incoming.next().await {
            let requests = BaseChannel::with_defaults(transport).execute(Worker.serve());
            tokio::spawn(requests.for_each(|request| async {
                tokio::spawn(request);
            }));
        }
    });

    let transport = tcp::connect(address, Bincode::default).await?;
    Ok(SampleClient::new(client::Config::default(), transport).spawn())
}

pub async fn calls(client: SampleClient) -> usize {
    let mut answered = 0;
    // {calls}
    answered
}
