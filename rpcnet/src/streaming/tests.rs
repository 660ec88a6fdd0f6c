//! Tests of the ends of streams.

use super::*;
use crate::base::{Executed, Reason};

async fn read_all<T>(mut stream: Streaming<T>) -> (Vec<T>, Option<Reason>) {
    let mut items = Vec::new();
    while let Some(item) = stream.next().await {
        match item {
            Ok(item) => items.push(item),
            Err(status) => {
                assert!(stream.next().await.is_none(), "an aborted stream has ended");
                return (items, Some(status.reason()));
            }
        }
    }
    (items, None)
}

#[tokio::test]
async fn only_a_finished_stream_is_complete() {
    let (sender, stream) = Streaming::channel(2);
    sender.send(1).await.unwrap();
    sender.finish();
    assert_eq!(read_all(stream).await, (vec![1], None));

    let (sender, stream) = Streaming::channel(2);
    sender.send(1).await.unwrap();
    drop(sender);
    assert_eq!(read_all(stream).await, (vec![1], Some(Reason::StreamAborted)));
}

#[tokio::test]
async fn a_failed_stream_returns_its_items_before_the_error() {
    let (sender, stream) = Streaming::channel(2);
    sender.send(1).await.unwrap();
    sender.fail(Status::new(Reason::Overloaded, Executed::Yes, "busy"));
    assert_eq!(read_all(stream).await, (vec![1], Some(Reason::Overloaded)));
}

#[tokio::test]
async fn notifies_the_writer_when_the_reader_is_dropped() {
    let (sender, stream) = Streaming::channel(1);
    sender.send(1).await.unwrap();
    drop(stream);
    sender.closed().await;
    assert_eq!(sender.send(2).await, Err(SendError));
}

#[tokio::test]
async fn an_error_in_try_map_aborts_the_stream() {
    let odd = |n: u32| match n % 2 {
        1 => Ok(n),
        _ => Err(Status::new(Reason::Unspecified, Executed::Yes, "even")),
    };
    assert_eq!(
        read_all(Streaming::iter([1, 3, 4, 5]).try_map(odd)).await,
        (vec![1, 3], Some(Reason::Unspecified))
    );
}

#[tokio::test]
async fn drops_the_source_at_the_end_of_the_stream() {
    let resource = std::sync::Arc::new(());
    let guard = resource.clone();
    let mut stream = Streaming::iter(
        [()].into_iter().inspect(move |()| assert!(std::sync::Arc::strong_count(&guard) > 0)),
    );
    assert!(stream.next().await.is_some() && stream.next().await.is_none());
    assert_eq!(std::sync::Arc::strong_count(&resource), 1);
}

#[tokio::test]
async fn channel_accepts_zero_and_the_maximum_as_capacity() {
    for capacity in [0, usize::MAX] {
        let (sender, stream) = Streaming::channel(capacity);
        sender.send(1).await.unwrap();
        sender.finish();
        assert_eq!(read_all(stream).await, (vec![1], None));
    }
}
