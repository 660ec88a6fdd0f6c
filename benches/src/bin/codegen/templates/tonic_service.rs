//! One service over tonic.

use tonic::{Request, Response, Status, transport::Channel};

use crate::types::*;

mod generated {
    tonic::include_proto!("sample.Sample");
}

use generated::{
    sample_client::SampleClient,
    sample_server::{Sample, SampleServer},
};

pub struct Worker;

#[tonic::async_trait]
impl Sample for Worker {
    // {methods}
}

pub fn server() -> SampleServer<Worker> {
    SampleServer::new(Worker)
}

pub async fn calls(channel: Channel) -> usize {
    let mut client = SampleClient::new(channel);
    let mut answered = 0;
    // {calls}
    answered
}
