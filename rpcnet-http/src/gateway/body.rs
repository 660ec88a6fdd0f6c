//! Reads the body of a request, within the limits of memory and time.

use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt;
use rpcnet::{Executed, Reason, Status};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::headers::invalid_request;

/// The maximum size of a request's body, as in gRPC.
const BODY_BYTES_MAX: usize = 4 << 20;

/// The maximum size of the bodies of all running requests together.
const ALL_BODIES_BYTES_MAX: usize = 32 * BODY_BYTES_MAX;

/// The time in which a body must arrive. It is enough for the largest one at about 1 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory for the bodies of all running requests.
#[derive(Debug)]
pub(super) struct Bodies {
    /// One permit per byte of [`ALL_BODIES_BYTES_MAX`].
    bytes: Semaphore,
}

impl Bodies {
    pub(super) fn new() -> Self {
        Self { bytes: Semaphore::new(ALL_BODIES_BYTES_MAX) }
    }

    /// Returns the JSON of the body behind `prefix`, and the permit for its memory. An empty body stands for no arguments.
    pub(super) async fn read_arguments(
        &self,
        prefix: &[u8],
        body: Body,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), Status> {
        let timed_out = |_| {
            let message = format!("the body did not arrive within {BODY_TIMEOUT:?}");
            Status::new(Reason::DeadlineExceeded, Executed::No, message)
        };
        let (mut message, permit) =
            tokio::time::timeout(BODY_TIMEOUT, self.read(prefix, body)).await.map_err(timed_out)??;

        let start = prefix.len();
        let json = rpcnet::private::text::decode(&message[start..]);
        let json = json
            .map_err(|error| invalid_request(format!("the body is not JSON: {error}")))?
            .trim_ascii_start();

        let json_start = message.len() - json.len();
        message.drain(start..json_start);
        if message.len() == start {
            message.extend_from_slice(b"{}");
        }
        Ok((message, permit))
    }

    async fn read(&self, prefix: &[u8], body: Body) -> Result<(Vec<u8>, SemaphorePermit<'_>), Status> {
        let reserve = |bytes: usize| {
            self.bytes.try_acquire_many(bytes as u32).map_err(|_| {
                let message = format!("the running HTTP requests have reached their limit of {ALL_BODIES_BYTES_MAX} bytes; retry later");
                Status::new(Reason::Overloaded, Executed::No, message)
            })
        };
        let (mut message, mut permit, mut chunks) = (prefix.to_vec(), reserve(0)?, body.into_data_stream());
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| invalid_request(format!("cannot read the body: {error}")))?;
            if permit.num_permits() + chunk.len() > BODY_BYTES_MAX {
                let message = format!(
                    "the body exceeds the limit of {BODY_BYTES_MAX} bytes; send larger arguments with an RpcNet client"
                );
                return Err(Status::new(Reason::MessageTooLarge, Executed::No, message));
            }
            permit.merge(reserve(chunk.len())?);
            message.extend_from_slice(&chunk);
        }
        Ok((message, permit))
    }
}
