//! The messages and the work of the handlers, which are the same in all frameworks.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::BoxError;

/// A line of an order.
#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
pub(crate) struct Line {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    article: String,
    #[prost(string, tag = "3")]
    description: String,
    #[prost(uint32, tag = "4")]
    quantity: u32,
    #[prost(double, tag = "5")]
    price: f64,
    #[prost(bool, tag = "6")]
    in_stock: bool,
    #[prost(string, optional, tag = "7")]
    note: Option<String>,
}

impl Line {
    /// Returns a line with strings of 12 and 30 bytes. Every fourth one has a note.
    pub(crate) fn new(number: u32) -> Self {
        Self {
            id: 7_000_000_000 + u64::from(number),
            article: format!("SKU-{number:08}"),
            description: format!("stainless steel bolt {number:09}"),
            quantity: number % 50 + 1,
            price: f64::from(number * 37 + 199) / 100.0,
            in_stock: !number.is_multiple_of(3),
            note: number.is_multiple_of(4).then(|| "gift wrap".to_owned()),
        }
    }
}

/// The field of a [`Message`] that is not empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Content {
    Lines(u32),
    /// 1536 `f32`, the size of a common text embedding.
    Floats,
    /// 1 MiB of `Bytes`.
    Blob,
    /// 3 MiB of `Bytes`.
    LargeBlob,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
pub(crate) struct Message {
    #[prost(message, repeated, tag = "1")]
    lines: Vec<Line>,
    #[prost(float, repeated, tag = "2")]
    floats: Vec<f32>,
    #[prost(bytes = "bytes", tag = "3")]
    blob: Bytes,
}

impl Message {
    pub(crate) fn new(content: Content) -> Self {
        let mut message = Self::default();
        match content {
            Content::Lines(count) => message.lines = (0..count).map(Line::new).collect(),
            Content::Floats => message.floats = (0..1536u16).map(|at| f32::from(at).sin()).collect(),
            Content::Blob => message.blob = noise(1 << 20),
            Content::LargeBlob => message.blob = noise(3 << 20),
        }
        message
    }
}

/// The number of items in a stream of 16 MiB.
pub(crate) const FILE_ITEMS: usize = 256;

/// Blocks the thread of a handler.
pub(crate) fn block() {
    std::thread::sleep(Duration::from_millis(20));
}

/// Waits between two blocking calls, so that there are four per second.
pub(crate) async fn pause() {
    tokio::time::sleep(Duration::from_millis(230)).await;
}

/// Returns an item of a stream.
pub(crate) fn stream_item() -> Bytes {
    noise(64 << 10)
}

/// Returns bytes that cannot be compressed.
fn noise(length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    bytes.into()
}

/// A task that handlers wait for, as they would for a pool of database connections.
#[derive(Clone)]
pub(crate) struct Backend(mpsc::Sender<(Line, oneshot::Sender<Line>)>);

impl Backend {
    pub(crate) fn spawn() -> Self {
        let (sender, mut queries) = mpsc::channel::<(Line, oneshot::Sender<Line>)>(1024);
        tokio::spawn(async move {
            while let Some((line, response)) = queries.recv().await {
                drop(response.send(line));
            }
        });
        Self(sender)
    }

    pub(crate) async fn query(&self, line: Line) -> Line {
        let (sender, response) = oneshot::channel();
        self.0.send((line, sender)).await.expect("the task runs while it has a sender");
        response.await.expect("the task answers each query")
    }
}

/// The argument of a caller. Each response is the next argument, so that the benchmark itself copies nothing.
pub(crate) struct Echoed<T> {
    next: T,
    /// The value that the first response must have.
    expected: Option<T>,
}

impl<T: Clone + Default + PartialEq> Echoed<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { next: value.clone(), expected: Some(value) }
    }

    /// Makes one call.
    pub(crate) async fn echo<F, E>(&mut self, call: impl FnOnce(T) -> F) -> Result<(), BoxError>
    where
        F: IntoFuture<Output = Result<T, E>>,
        E: Into<BoxError>,
    {
        self.next = call(std::mem::take(&mut self.next)).await.map_err(Into::into)?;

        if self.expected.take().is_some_and(|expected| expected != self.next) {
            return Err("the response differs from the request".into());
        }
        Ok(())
    }
}
