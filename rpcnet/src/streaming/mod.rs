//! Streams of values as arguments and results of calls.

pub(crate) mod encoding;
mod on_end;
pub(crate) mod replay;
mod sender;
mod source;

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;
use parking_lot::Mutex;
use tokio::runtime::Handle;

pub(crate) use on_end::StreamEnd;
pub use sender::{SendError, StreamSender};
pub(crate) use source::{ItemSource, PollFill};

use crate::{base::Status, wire::flow_control::ItemQueue};

/// A stream of values that a method takes as an argument or returns.
///
/// A method can have one `Streaming<T>` as an argument (client streaming), as the entire `Ok` type of its result
/// (server streaming), or both. Each item is encoded as a message of its own.
///
/// ```
/// use rpcnet::prelude::*;
///
/// #[rpc_trait]
/// trait Numbers {
///     async fn count(&self, to: u32) -> rpcnet::Result<Streaming<u32>>;
///     async fn sum(&self, numbers: Streaming<u32>) -> rpcnet::Result<u32>;
/// }
///
/// struct NumberService;
///
/// impl Numbers for NumberService {
///     async fn count(&self, to: u32) -> rpcnet::Result<Streaming<u32>> {
///         Ok(Streaming::iter(1..=to))
///     }
///     async fn sum(&self, mut numbers: Streaming<u32>) -> rpcnet::Result<u32> {
///         let mut sum = 0;
///         while let Some(number) = numbers.next().await {
///             sum += number?; // returns an error if the stream was aborted: the sum would be incomplete
///         }
///         Ok(sum)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let client = NumbersClient::in_process(NumberService);
/// let numbers = client.count(4).await?;
/// assert_eq!(client.sum(numbers).await?, 10);
/// # Ok(()) }
/// ```
///
/// # End of a stream
///
/// - **Complete**: [`next`](Self::next) returns `None`. The reader has received all items.
/// - **Aborted**: `next` returns an error, and `None` after it. The writer failed or was dropped, the connection was
///   lost, or the deadline passed. The reader can therefore never mistake a part of the items for the complete stream.
/// - **Dropped** by the reader: the writer is notified and stops.
///
/// The stream of a method with `#[rpc(resume = "…")]` continues at another server if its connection is lost or its server shuts
/// down.
///
/// # Deadlock
///
/// With a stream in both directions, read and write at the same time. If both ends write all their items first, each of
/// them waits until the other one reads, and the call hangs until its deadline.
///
/// # Cost
///
/// A stream needs one allocation. Items are produced as they are read, so a slow reader slows down its writer, but no
/// other stream.
#[must_use = "a stream does nothing unless it is read"]
pub struct Streaming<T> {
    /// The source of the items. `None` after the end of the stream, so that the source is dropped early.
    ///
    /// The mutex makes the stream `Sync`, so that futures can keep references to a request. Reading does not lock it.
    source: Option<Mutex<BoxSource<T>>>,
}

type BoxSource<T> = Pin<Box<dyn ItemSource<T>>>;

impl<T> Streaming<T> {
    /// Creates a stream that sends the items of `items`. It is complete when `items` ends.
    pub fn new(items: impl Stream<Item = T> + Send + 'static) -> Self
    where
        T: 'static,
    {
        Self::from_results(InfallibleStream(Box::pin(items)))
    }

    /// Creates a stream from items that can fail. The first error aborts the stream.
    pub fn from_results(items: impl Stream<Item = Result<T, Status>> + Send + 'static) -> Self {
        Self::from_source(items)
    }

    pub(crate) fn from_source(items: impl ItemSource<T> + 'static) -> Self {
        Self { source: Some(Mutex::new(Box::pin(items))) }
    }

    /// Creates a stream from an iterator.
    ///
    /// Items that are ready leave together, so an iterator that blocks its thread holds back its earlier items. Use
    /// [`channel`](Self::channel) for items that take time.
    pub fn iter<I>(items: I) -> Self
    where
        I: IntoIterator<Item = T>,
        I::IntoIter: Send + 'static,
    {
        Self::from_results(IterStream(items.into_iter()))
    }

    /// Creates a complete stream without items.
    pub fn empty() -> Self {
        Self { source: None }
    }

    /// Creates a stream and the sender that feeds it.
    ///
    /// At most `capacity` items (at least one) are buffered between them. The sender waits while the buffer is full.
    pub fn channel(capacity: usize) -> (StreamSender<T>, Self)
    where
        T: Send + 'static,
    {
        sender::channel(capacity)
    }

    /// Returns the next item, an error if the stream was aborted, or `None` after its end.
    ///
    /// This method is cancel safe: dropping the future loses no item.
    pub async fn next(&mut self) -> Option<Result<T, Status>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// States that this stream of a `#[rpc(resume = "…")]` method begins after `item`. The reader does not get `item`, but a stream
    /// that breaks before its first item continues there. Use it if the position `None` means "from now on".
    ///
    /// The position passes through [`try_map`](Self::try_map), and through a service that returns the stream of another one. Clients ignore
    /// it if their position is a `Vec`.
    ///
    /// ```
    /// let (sender, versions) = rpcnet::Streaming::channel(8);
    /// let versions = versions.starting_after(41_u64);
    /// ```
    pub fn starting_after(self, item: T) -> Self
    where
        T: Send + 'static,
    {
        Self::from_source(StartingAfter { items: self, position: Some(Box::new(item)) })
    }

    /// Returns the item [after which](Self::starting_after) this stream begins, if its server has stated one. A relay needs it only if it
    /// copies the items to a new stream.
    ///
    /// ```
    /// # use rpcnet::{Status, Streaming};
    /// fn relay(mut upstream: Streaming<u64>) -> Result<Streaming<u64>, Status> {
    ///     let position = upstream.take_position().transpose()?;
    ///     let copy = Streaming::from_results(upstream);
    ///     Ok(if let Some(position) = position { copy.starting_after(position) } else { copy })
    /// }
    /// ```
    pub fn take_position(&mut self) -> Option<Result<T, Status>> {
        self.source.as_mut()?.get_mut().as_mut().take_position()
    }

    /// Returns the last failure while a resumable stream waits for a server that continues it. Returns `None` for a stream that is
    /// only idle. The state changes while you wait for [`next`](Self::next).
    ///
    /// ```
    /// # async fn example(mut prices: rpcnet::Streaming<u32>) -> Result<(), rpcnet::Status> {
    /// loop {
    ///     match tokio::time::timeout(std::time::Duration::from_secs(30), prices.next()).await {
    ///         Ok(Some(price)) => println!("{}", price?),
    ///         Ok(None) => return Ok(()),
    ///         Err(_) => prices.interruption().map_or(Ok(()), Err)?,
    ///     }
    /// }
    /// # }
    /// ```
    pub fn interruption(&self) -> Option<Status> {
        self.source.as_ref()?.lock().interruption()
    }

    /// See [`ItemSource::poll_fill`].
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>, queue: &mut ItemQueue, bytes: usize) -> PollFill
    where
        T: Into<Bytes>,
    {
        let Some(items) = &mut self.source else { return Poll::Ready(Some(Ok(()))) };
        let end = ready!(items.get_mut().as_mut().poll_fill(cx, queue, bytes));
        if end.is_some() {
            self.source = None;
        }
        Poll::Ready(end)
    }

    /// Converts each item with a function. An error of the function aborts the stream.
    ///
    /// If a `resume` method returns the result, the function first gets the item of [`starting_after`](Self::starting_after).
    pub fn try_map<U, F>(self, map_item: F) -> Streaming<U>
    where
        T: 'static,
        F: FnMut(T) -> Result<U, Status> + Send + Unpin + 'static,
    {
        Streaming::from_source(TryMap { items: self, map_item })
    }

    /// Aborts the stream with the status of `failure`, which is polled only while no item is ready. It uses the current runtime, also
    /// if the reader has none. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn abort_on(self, failure: impl Future<Output = Status> + Send + 'static) -> Self
    where
        T: 'static,
    {
        Self::from_results(AbortOn { items: self, failure: Box::pin(failure), runtime: Handle::current() })
    }
}

impl<T> Stream for Streaming<T> {
    type Item = Result<T, Status>;

    #[inline]
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(items) = &mut self.source else { return Poll::Ready(None) };
        let item = ready!(items.get_mut().as_mut().poll_item(cx));
        if !matches!(item, Some(Ok(_))) {
            self.source = None;
        }
        Poll::Ready(item)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.source.as_ref().map_or((0, Some(0)), |items| items.lock().len_hint())
    }
}

impl<T> fmt::Debug for Streaming<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streaming").field("ended", &self.source.is_none()).finish_non_exhaustive()
    }
}

/// Adapts a stream whose items cannot fail.
struct InfallibleStream<S>(Pin<Box<S>>);

impl<S: Stream> Stream for InfallibleStream<S> {
    type Item = Result<S::Item, Status>;

    #[inline]
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx).map(|item| item.map(Ok))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

/// Adapts an iterator. Its items are always ready.
struct IterStream<I>(I);

impl<I> Unpin for IterStream<I> {}

impl<I: Iterator> Stream for IterStream<I> {
    type Item = Result<I::Item, Status>;

    #[inline]
    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.0.next().map(Ok))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

/// The stream of [`Streaming::try_map`].
struct TryMap<T, F> {
    items: Streaming<T>,
    map_item: F,
}

impl<T, U, F: FnMut(T) -> Result<U, Status> + Send + Unpin> ItemSource<U> for TryMap<T, F> {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<U, Status>>> {
        let item = ready!(Pin::new(&mut self.items).poll_next(cx));
        Poll::Ready(item.map(|item| item.and_then(&mut self.map_item)))
    }

    fn len_hint(&self) -> (usize, Option<usize>) {
        // An error can end the stream earlier.
        (0, self.items.size_hint().1)
    }

    fn interruption(&self) -> Option<Status> {
        self.items.interruption()
    }

    fn take_position(mut self: Pin<&mut Self>) -> Option<Result<U, Status>> {
        Some(self.items.take_position()?.and_then(&mut self.map_item))
    }
}

/// The stream of [`Streaming::starting_after`].
struct StartingAfter<T> {
    items: Streaming<T>,
    position: Option<Box<T>>,
}

impl<T: Send> ItemSource<T> for StartingAfter<T> {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        Pin::new(&mut self.items).poll_next(cx)
    }

    fn interruption(&self) -> Option<Status> {
        self.items.interruption()
    }

    fn take_position(mut self: Pin<&mut Self>) -> Option<Result<T, Status>> {
        self.position.take().map(|position| Ok(*position))
    }
}

/// The stream of [`Streaming::abort_on`].
struct AbortOn<T, F> {
    items: Streaming<T>,
    failure: Pin<Box<F>>,
    runtime: Handle,
}

impl<T, F: Future<Output = Status>> Stream for AbortOn<T, F> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let item @ Poll::Ready(_) = Pin::new(&mut self.items).poll_next(cx) {
            return item;
        }

        let Self { failure, runtime, .. } = &mut *self;
        let _entered = runtime.enter();
        failure.as_mut().poll(cx).map(|status| Some(Err(status)))
    }
}

#[cfg(test)]
mod tests;
