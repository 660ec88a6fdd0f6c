//! One service over RpcNet.

use rpcnet_app::prelude::*;

use crate::types::*;

#[rpc_trait]
pub trait Sample {
    // {declarations}
}

pub struct Worker;

impl Sample for Worker {
    // {methods}
}

pub fn server() -> SampleServer<Worker> {
    SampleServer::new(Worker)
}

pub async fn calls(client: ResilientClient) -> usize {
    let client = SampleClient::new(client);
    let mut answered = 0;
    // {calls}
    answered
}
