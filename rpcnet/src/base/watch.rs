//! tokio's `watch` channel, with receivers that wake in the order in which they have started to wait.
//!
//! tokio wakes them in a random order, whose seed only an unstable setting can set. A simulation could then not be repeated.

use std::sync::Arc;

use tokio::sync::{
    Notify,
    watch::{self, Ref, error::RecvError},
};

/// Creates a channel with its first value.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// See [`watch::Sender`].
#[derive(Debug, Clone, Default)]
pub struct Sender<T> {
    inner: watch::Sender<T>,
    /// Dropped after `inner`, so that the woken receivers find the channel closed.
    waiters: WakeOnDrop,
}

#[derive(Debug, Clone, Default)]
struct WakeOnDrop(Arc<Notify>);

/// See [`watch::Receiver`].
#[derive(Debug, Clone)]
pub struct Receiver<T> {
    inner: watch::Receiver<T>,
    waiters: Arc<Notify>,
}

#[expect(missing_docs, reason = "these are the methods of tokio")]
impl<T> Sender<T> {
    pub fn new(value: T) -> Self {
        Self { inner: watch::Sender::new(value), waiters: WakeOnDrop::default() }
    }

    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { inner: self.inner.subscribe(), waiters: Arc::clone(&self.waiters.0) }
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    pub fn send_replace(&self, value: T) -> T {
        let previous = self.inner.send_replace(value);
        self.waiters.0.notify_waiters();
        previous
    }

    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.inner.send_modify(modify);
        self.waiters.0.notify_waiters();
    }

    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.inner.send_if_modified(modify);
        if is_modified {
            self.waiters.0.notify_waiters();
        }
        is_modified
    }

    pub fn is_closed(&self) -> bool {
        self.inner.is_closed()
    }

    pub async fn closed(&self) {
        self.inner.closed().await;
    }
}

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

#[expect(missing_docs, reason = "these are the methods of tokio")]
impl<T> Receiver<T> {
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.inner.borrow_and_update()
    }

    pub fn has_changed(&self) -> Result<bool, RecvError> {
        self.inner.has_changed()
    }

    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let notified = self.waiters.notified();
            if !matches!(self.inner.has_changed(), Ok(false)) {
                break;
            }
            notified.await;
        }
        self.inner.changed().await
    }

    /// Unlike that of tokio, it returns a copy of the value.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&T) -> bool) -> Result<T, RecvError>
    where
        T: Clone,
    {
        loop {
            if let Some(value) = Some(self.inner.borrow_and_update()).filter(|value| condition(value)) {
                return Ok(value.clone());
            }
            self.changed().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn wakes_the_receivers_in_the_order_of_their_waits() {
        let sender = Sender::new(false);
        let mut tasks = JoinSet::new();
        for number in 0..40 {
            let mut receiver = sender.subscribe();
            tasks.spawn(async move { receiver.wait_for(|is_set| *is_set).await.ok().map(|_| number) });
        }
        yield_now().await;

        sender.send_replace(true);
        assert_eq!(tasks.join_all().await, Vec::from_iter((0..40).map(Some)));
    }

    #[tokio::test]
    async fn a_receiver_gets_the_last_value_and_then_the_end() {
        let (sender, mut receiver) = channel(0);
        let mut other = receiver.clone();
        let waiting = tokio::spawn(async move { other.wait_for(|value| *value == 2).await });

        sender.send_replace(1);
        yield_now().await;
        drop(sender);

        assert!(waiting.await.expect("the task ends").is_err());
        assert!(receiver.changed().await.is_ok() && receiver.changed().await.is_err());
    }
}
