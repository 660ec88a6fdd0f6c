//! Reads and decompresses the body of a request, within the limits of memory and time.

use std::{io::Write, sync::Arc};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, StatusCode},
};
use flate2::write::MultiGzDecoder;
use futures_util::StreamExt;
use rpcnet::{Executed, Reason, Status, workspace::reserve};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

use super::headers::{self, invalid_request, unsupported};
use crate::{
    access::Origin,
    failure::Failure,
    limits::{HttpLimits, OVERLOAD_PAUSE},
    reserve::{Holding, Reserve},
};

/// The capacity that a body can get before its memory is reserved.
const UNRESERVED_BYTES_MAX: usize = 4 << 10;

/// The memory for the bodies of all running requests.
#[derive(Debug)]
pub(super) struct Bodies {
    limits: HttpLimits,
    /// One permit per byte. A body takes them as it arrives, so a client that sends nothing holds nothing.
    shared: Semaphore,
    /// Room for one body of the maximum size. A body takes all its remaining bytes from here at once. Otherwise many bodies could each
    /// hold a part of `shared`, and wait for each other.
    spare: Semaphore,
    /// As from `spare`, a body takes all its remaining bytes from here at once.
    reserve: Arc<Reserve>,
}

/// The memory of one body.
pub(super) struct Reservation<'b> {
    shared: Option<SemaphorePermit<'b>>,
    spare: Option<SemaphorePermit<'b>>,
    holding: Holding,
}

impl Reservation<'_> {
    fn bytes(&self) -> usize {
        let permits: usize = self.shared.iter().chain(&self.spare).map(SemaphorePermit::num_permits).sum();
        permits + self.holding.reserved()
    }

    /// Releases the bytes that a complete body has not needed.
    fn shrink_to(&mut self, bytes: usize) {
        let unused = self.bytes().saturating_sub(bytes);
        drop(self.spare.as_mut().and_then(|spare| spare.split(unused)));
        if unused > 0 {
            self.holding.resize(bytes);
        }
    }
}

impl Bodies {
    pub(super) fn new(mut limits: HttpLimits) -> Self {
        limits.all_bodies_bytes_max =
            limits.all_bodies_bytes_max.clamp(limits.body_bytes_max, Semaphore::MAX_PERMITS);
        let shared = Semaphore::new(limits.all_bodies_bytes_max - limits.body_bytes_max);

        let reserve_bytes = limits.bodies_reserve_bytes.unwrap_or(reserve::size(limits.all_bodies_bytes_max));
        Self {
            limits,
            shared,
            spare: Semaphore::new(limits.body_bytes_max),
            reserve: Arc::new(Reserve::new(reserve_bytes)),
        }
    }

    /// Returns the JSON of the body behind the prefix of plain JSON, and its memory. An empty body stands for no arguments.
    pub(super) async fn read_arguments(
        &self,
        origin: Origin,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(Vec<u8>, Reservation<'_>), Failure> {
        let is_gzip = is_gzip(headers)?;

        // Before the first read, which would ask the client for the body with `100 Continue`.
        let declared_bytes = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        self.check_size(declared_bytes)?;

        let prefix = rpcnet::workspace::plain_json::PREFIX;
        let mut message = Vec::with_capacity(prefix.len() + declared_bytes.min(UNRESERVED_BYTES_MAX));
        message.extend_from_slice(prefix);

        let mut reservation =
            Reservation { shared: None, spare: None, holding: self.reserve.holding(origin) };
        let start = message.len();

        let read = async {
            if is_gzip {
                Box::pin(self.read_gzip(body, &mut message, &mut reservation)).await
            } else {
                let final_bytes = body.size_hint().exact().and_then(|bytes| bytes.try_into().ok());
                self.read(body, final_bytes, &mut message, &mut reservation).await
            }
        };
        timeout(self.limits.read_timeout, read).await.map_err(|_| self.timed_out())??;
        reservation.shrink_to(message.len() - start);

        let json = rpcnet::workspace::text::decode(&message[start..]);
        let json = json
            .map_err(|error| invalid_request(format!("the body is not JSON: {error}")))?
            .trim_ascii_start();

        let json_start = message.len() - json.len();
        message.drain(start..json_start);
        if message.len() == start {
            message.extend_from_slice(b"{}");
        }
        Ok((message, reservation))
    }

    async fn read<'b>(
        &'b self,
        body: Body,
        final_bytes: Option<usize>,
        message: &mut Vec<u8>,
        reservation: &mut Reservation<'b>,
    ) -> Result<(), Failure> {
        let start = message.len();
        let mut chunks = body.into_data_stream();

        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(unreadable)?;
            self.reserve(reservation, message.len() - start + chunk.len(), final_bytes).await?;
            message.extend_from_slice(&chunk);
        }
        Ok(())
    }

    /// Decompresses only a complete body. Otherwise a client could hold a thousand times the memory that it has sent.
    async fn read_gzip<'b>(
        &'b self,
        body: Body,
        message: &mut Vec<u8>,
        reservation: &mut Reservation<'b>,
    ) -> Result<(), Failure> {
        let mut compressed = Vec::new();
        self.read(body, None, &mut compressed, reservation).await?;

        let start = message.len();
        let mut decoder = MultiGzDecoder::new(message);
        let mut rest = &compressed[..];

        // Each write decompresses at most 32 KiB.
        while !rest.is_empty() {
            match decoder.write(rest).map_err(invalid_gzip)? {
                0 => return Err(invalid_gzip(std::io::ErrorKind::InvalidData.into())),
                count => rest = &rest[count..],
            }
            self.reserve(reservation, decoder.get_ref().len() - start, None).await?;
        }

        let message = decoder.finish().map_err(invalid_gzip)?;
        let bytes = message.len() - start;
        Ok(self.reserve(reservation, bytes, Some(bytes)).await?)
    }

    /// Extends `reservation` to `bytes`. `final_bytes` is the size of the whole body, if it is known.
    async fn reserve<'b>(
        &'b self,
        reservation: &mut Reservation<'b>,
        bytes: usize,
        final_bytes: Option<usize>,
    ) -> Result<(), Status> {
        self.check_size(bytes)?;
        let reserved = reservation.bytes();
        if bytes <= reserved {
            return Ok(());
        }

        // `body_bytes_max` fits into 32 bits.
        let missing = (bytes - reserved) as u32;
        let remaining = (final_bytes.unwrap_or(self.limits.body_bytes_max).max(bytes) - reserved) as u32;
        let acquire = async {
            tokio::select! {
                biased;
                Ok(permit) = self.shared.acquire_many(missing) => add_permit(&mut reservation.shared, permit),
                Ok(permit) = self.spare.acquire_many(remaining) => add_permit(&mut reservation.spare, permit),
                () = reservation.holding.take(reserved, remaining as usize) => {}
            }
        };

        if timeout(self.limits.queue_timeout, acquire).await.is_err() {
            let HttpLimits { all_bodies_bytes_max, queue_timeout, .. } = self.limits;
            let message = format!(
                "request rejected: the bodies of the running HTTP requests left no room within their {all_bodies_bytes_max} bytes \
                 for {queue_timeout:?} (limits: `HttpServerBuilder::all_bodies_bytes_max`, `queue_timeout`); retry later"
            );
            return Err(
                Status::new(Reason::Overloaded, Executed::No, message).with_retry_after(OVERLOAD_PAUSE)
            );
        }

        // Small bodies save the lock. It takes tens of thousands of them to fill the limit.
        if reservation.bytes() > UNRESERVED_BYTES_MAX {
            reservation.holding.resize(reservation.bytes());
        }
        Ok(())
    }

    fn check_size(&self, bytes: usize) -> Result<(), Status> {
        let max = self.limits.body_bytes_max;
        if bytes > max {
            let message = format!(
                "the body exceeds the limit of {max} bytes (`HttpServerBuilder::body_bytes_max`); send smaller arguments, or raise \
                 the limit"
            );
            return Err(Status::new(Reason::MessageTooLarge, Executed::No, message));
        }
        Ok(())
    }

    fn timed_out(&self) -> Failure {
        let message = format!(
            "the body did not arrive within {:?} (limit: `HttpServerBuilder::read_timeout`)",
            self.limits.read_timeout
        );
        Failure::from(Status::new(Reason::DeadlineExceeded, Executed::No, message))
            .with_http_status(StatusCode::REQUEST_TIMEOUT)
    }
}

fn add_permit<'b>(held: &mut Option<SemaphorePermit<'b>>, permit: SemaphorePermit<'b>) {
    match held {
        Some(held) => held.merge(permit),
        None => *held = Some(permit),
    }
}

fn is_gzip(headers: &HeaderMap) -> Result<bool, Failure> {
    match headers::text(headers, "content-encoding") {
        None => Ok(false),
        Some(name) if name.eq_ignore_ascii_case("identity") => Ok(false),
        Some(name) if name.eq_ignore_ascii_case("gzip") || name.eq_ignore_ascii_case("x-gzip") => Ok(true),
        Some(name) => {
            let message = format!("unsupported `Content-Encoding: {name}`; use `gzip` or `identity`");
            Err(Failure::from(unsupported(message)).with_http_status(StatusCode::UNSUPPORTED_MEDIA_TYPE))
        }
    }
}

fn invalid_gzip(error: std::io::Error) -> Failure {
    let message =
        format!("the body is not valid gzip: {error}; compress it, or send `Content-Encoding: identity`");
    Failure::from(unsupported(message)).with_http_status(StatusCode::BAD_REQUEST)
}

fn unreadable(error: axum::Error) -> Status {
    invalid_request(format!("cannot read the body: {error}"))
}
