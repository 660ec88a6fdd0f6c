//! Tests of the replay of request streams.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::OnceLock,
};

use super::*;

/// Returns a body with `count` items of `size` bytes. The bytes of an item are its number.
fn numbered_body(count: u8, size: usize) -> ReplayableBody {
    let items = (0..count).map(move |number| Bytes::from(vec![number; size]));
    ReplayableBody::new(Some(Streaming::iter(items)))
}

fn start_attempt(body: &ReplayableBody) -> Streaming<Bytes> {
    body.replay().expect("the method takes a stream")
}

/// Reads up to `count` items. Returns their numbers, and the reason if the stream fails.
async fn read(items: &mut Streaming<Bytes>, count: usize) -> (Vec<u8>, Option<Reason>) {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        match items.next().await {
            Some(Ok(item)) => numbers.push(item[0]),
            Some(Err(status)) => return (numbers, Some(status.reason())),
            None => break,
        }
    }
    (numbers, None)
}

fn poll_once(items: &mut Streaming<Bytes>) -> PollFill {
    items.poll_fill(&mut Context::from_waker(Waker::noop()), &mut ItemQueue::default(), 1)
}

#[tokio::test]
async fn each_attempt_reads_the_stream_from_its_first_item() {
    for size in [1, 100 << 10] {
        let body = numbered_body(3, size);
        for count in [0, 2, 1, 9, 9] {
            let expected = Vec::from_iter((0..3).take(count));
            assert_eq!(read(&mut start_attempt(&body), count).await, (expected, None));
            assert!(body.reclaim());
        }
    }
}

#[tokio::test]
async fn a_failed_attempt_gets_an_error_instead_of_further_items() {
    let body = numbered_body(3, 1);
    let mut failed = start_attempt(&body);
    read(&mut failed, 1).await;

    assert!(body.reclaim());
    assert_eq!(read(&mut failed, 9).await, (vec![], Some(Reason::StreamAborted)));
    assert_eq!(read(&mut start_attempt(&body), 9).await, (vec![0, 1, 2], None));
}

#[tokio::test]
async fn an_attempt_that_exceeds_the_limit_is_the_last_one() {
    let body = numbered_body(4, KEPT_BYTES_MAX / 2);
    read(&mut start_attempt(&body), 2).await;
    assert!(body.reclaim());

    let mut last = start_attempt(&body);
    read(&mut last, 3).await;
    assert!(!body.reclaim());
    assert_eq!(read(&mut start_attempt(&body), 9).await, (vec![], Some(Reason::StreamAborted)));
    assert_eq!(read(&mut last, 9).await, (vec![3], None));
}

#[tokio::test]
async fn dropping_the_body_frees_the_kept_items_and_the_attempt_continues() {
    let item = Bytes::from(vec![7; 100 << 10]);
    let body = ReplayableBody::new(Some(Streaming::iter([item.clone(), Bytes::from_static(&[8])])));
    let mut attempt = start_attempt(&body);
    read(&mut attempt, 1).await;
    assert!(!item.is_unique(), "the item is kept");

    drop(body);
    assert!(item.is_unique());
    assert_eq!(read(&mut attempt, 9).await, (vec![8], None));
}

#[tokio::test]
async fn an_attempt_that_starts_to_read_after_the_response_gets_the_kept_items() {
    let body = numbered_body(3, 1);
    read(&mut start_attempt(&body), 2).await;

    let mut last = start_attempt(&body);
    drop(body);
    assert_eq!(read(&mut last, 9).await, (vec![0, 1, 2], None));
}

#[tokio::test]
async fn an_aborted_stream_is_aborted_in_each_attempt() {
    let (sender, items) = Streaming::channel(1);
    sender.send(Bytes::from_static(&[5])).await.unwrap();
    sender.fail(Status::new(Reason::Unencodable, Executed::Yes, "invalid row"));

    let body = ReplayableBody::new(Some(items));
    for _ in 0..2 {
        assert_eq!(read(&mut start_attempt(&body), 9).await, (vec![5], Some(Reason::Unencodable)));
    }
}

#[tokio::test]
async fn a_stream_that_has_panicked_is_aborted_in_the_next_attempt() {
    let items = std::iter::from_fn(|| panic!("the test requested a panic"));
    let body = ReplayableBody::new(Some(Streaming::iter(items)));
    let mut first = start_attempt(&body);
    catch_unwind(AssertUnwindSafe(move || poll_once(&mut first))).expect_err("the stream panics");

    assert_eq!(read(&mut start_attempt(&body), 9).await, (vec![], Some(Reason::StreamAborted)));
}

/// The source starts the second attempt, as another thread can do while the first attempt polls it.
#[tokio::test]
async fn an_item_that_is_produced_during_the_start_of_a_retry_is_not_lost() {
    let body = Arc::new(OnceLock::new());
    let second = Arc::new(Mutex::new(None));
    let items = (0..2).map({
        let body = Arc::downgrade(&body);
        let second = Arc::clone(&second);
        move |number| {
            if number == 0 {
                let mut attempt = start_attempt(body.upgrade().unwrap().get().unwrap());
                assert!(poll_once(&mut attempt).is_pending());
                *second.lock() = Some(attempt);
            }
            Bytes::from(vec![number])
        }
    });

    let body = body.get_or_init(|| ReplayableBody::new(Some(Streaming::iter(items))));
    read(&mut start_attempt(body), 1).await;

    let mut second = second.lock().take().unwrap();
    assert_eq!(read(&mut second, 9).await, (vec![0, 1], None));
}

#[test]
fn a_method_without_a_request_stream_can_always_be_replayed() {
    let body = ReplayableBody::new(None);
    assert!(body.replay().is_none() && body.reclaim());
}
