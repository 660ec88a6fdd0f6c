//! The sender of a stream that is created by [`Streaming::channel`].

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_core::Stream;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use super::Streaming;
use crate::base::{Executed, Reason, Status};

/// Sends the items of a stream that was created by [`Streaming::channel`].
///
/// The stream is complete only after [`finish`](Self::finish). If the sender is dropped earlier, because its task has
/// failed or was cancelled, the reader receives an error. An incomplete upload can therefore not look complete.
///
/// ```
/// # use rpcnet::Streaming;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (sender, mut numbers) = Streaming::channel(8);
/// tokio::spawn(async move {
///     for number in 1..=3 {
///         if sender.send(number).await.is_err() {
///             return; // the reader has dropped the stream
///         }
///     }
///     sender.finish();
/// });
/// assert_eq!(numbers.next().await.transpose()?, Some(1));
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct StreamSender<T> {
    sender: mpsc::Sender<T>,
    end: Arc<Mutex<Result<(), Status>>>,
}

/// The error of [`StreamSender::send`] after the reader has dropped the stream.
///
/// ```
/// use rpcnet::Streaming;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let (sender, reader) = Streaming::channel(1);
/// drop(reader);
/// assert!(sender.send(1).await.is_err());
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the reader has dropped the stream")]
pub struct SendError;

impl<T> StreamSender<T> {
    /// Sends an item. Waits while the buffer is full.
    ///
    /// This method is cancel safe: if the future is dropped, the item was not sent.
    ///
    /// # Errors
    ///
    /// Returns an error if the reader has dropped the stream.
    pub async fn send(&self, item: T) -> Result<(), SendError> {
        self.sender.send(item).await.map_err(|_| SendError)
    }

    /// Ends the stream as complete.
    pub fn finish(self) {
        *self.end.lock() = Ok(());
    }

    /// Aborts the stream. The reader receives the items that were sent, then `status`.
    ///
    /// For an error of your own in a method, pass `Status::new(Reason::StreamAborted, Executed::Yes, error.to_string())`.
    pub fn fail(self, status: Status) {
        *self.end.lock() = Err(status);
    }

    /// Waits until the reader drops the stream.
    pub async fn closed(&self) {
        self.sender.closed().await;
    }
}

pub(super) fn channel<T: Send + 'static>(capacity: usize) -> (StreamSender<T>, Streaming<T>) {
    let (sender, receiver) = mpsc::channel(capacity.clamp(1, Semaphore::MAX_PERMITS));
    let message = "the stream's sender was dropped before `finish`";
    let end = Arc::new(Mutex::new(Err(Status::new(Reason::StreamAborted, Executed::Yes, message))));
    let stream = ChannelStream { receiver, end: Arc::clone(&end) };
    (StreamSender { sender, end }, Streaming::from_results(stream))
}

/// The receiving end of the channel.
struct ChannelStream<T> {
    receiver: mpsc::Receiver<T>,
    /// The end of the stream, valid after the sender was dropped.
    end: Arc<Mutex<Result<(), Status>>>,
}

impl<T> Stream for ChannelStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.receiver.poll_recv(cx));
        Poll::Ready(item.map(Ok).or_else(|| self.end.lock().clone().err().map(Err)))
    }
}
