//! Detects datagrams that were received before (RFC 4303, section 3.4.3).
//!
//! A node numbers all its datagrams, whatever their destination. Each receiver remembers which of the latest numbers it has
//! received, so that it accepts each datagram once. An attacker who repeats recorded datagrams could otherwise present an old
//! view of the cluster as the current one. The numbers belong to a generation, and start at 1 after each restart.

/// The received sequence numbers of a member in its current generation.
///
/// It covers the latest 128 numbers. In normal operation, a node sends them within ten seconds. While it sends gossip at the
/// maximum rate, they take a quarter of a second, which is more than packets are reordered by.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplayWindow {
    highest: u64,
    /// Bit `n` is set if the number `highest - n` was received.
    received: [u64; 2],
}

impl ReplayWindow {
    /// The window of a member that has not sent a datagram.
    pub(super) const EMPTY: Self = Self { highest: 0, received: [0; 2] };

    /// Records a sequence number. Returns `false` if it was received before or is too old to tell.
    pub(super) fn accept(&mut self, sequence: u64) -> bool {
        let mut received = u128::from(self.received[1]) << 64 | u128::from(self.received[0]);
        if sequence > self.highest {
            let shift = u32::try_from(sequence - self.highest).unwrap_or(u32::MAX);
            received = received.checked_shl(shift).unwrap_or(0);
            self.highest = sequence;
        }
        let age = self.highest - sequence;
        let is_new = age < 128 && received >> age & 1 == 0;
        if is_new {
            received |= 1 << age;
        }
        self.received = [received as u64, (received >> 64) as u64];
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_each_number_once_in_any_order() {
        let mut window = ReplayWindow::default();
        for sequence in [1, 5, 3, 2, 130, 4, 131] {
            assert!(window.accept(sequence), "{sequence} is new");
            assert!(!window.accept(sequence), "{sequence} was received before");
        }
        assert!(!window.accept(3), "too old");
        assert!(window.accept(6), "within the window and not received yet");
    }

    #[test]
    fn accepts_a_number_far_ahead_and_then_only_recent_ones() {
        let mut window = ReplayWindow::default();
        assert!(window.accept(1));
        assert!(window.accept(u64::MAX));
        assert!(!window.accept(1) && !window.accept(u64::MAX) && !window.accept(u64::MAX - 128));
        assert!(window.accept(u64::MAX - 127));
    }

    #[test]
    fn a_number_of_zero_is_accepted_once() {
        let mut window = ReplayWindow::default();
        assert!(window.accept(0) && !window.accept(0));
    }
}
