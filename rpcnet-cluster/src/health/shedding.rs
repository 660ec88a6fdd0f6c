//! Distinguishes a worker that sheds calls under an overload from one that rejects all calls or hangs.
//!
//! It counts calls, because the time between two responses shows little if calls are long or a worker has many clients.

use super::counts::Counts;

/// The refusals of one worker.
#[derive(Debug, Default)]
pub(super) struct Shedding {
    /// For how many more responses the worker counts as full.
    responses_left: u32,
    /// The calls that the worker has rejected as overloaded since its last response.
    rejections: Counts,
    /// The value of [`GroupShedding::admissions`] before the first of them.
    admissions_before: Counts,
}

/// The refusals of all workers of a group.
#[derive(Debug, Default)]
pub(super) struct GroupShedding {
    /// The responses, and as failures the calls that were rejected as overloaded.
    admissions: Counts,
    pub(super) full_count: usize,
}

impl Shedding {
    /// The responses without a refusal after which a worker no longer counts as full.
    const FULL_RESPONSES: u32 = 16;
    /// The evidence from which rejections count as failures. Eight of them reach it while the peers serve 16 calls.
    const CONCLUSIVE: f64 = 15.0;

    pub(super) fn is_full(&self) -> bool {
        self.responses_left > 0
    }

    #[inline]
    pub(super) fn handle_responded(&mut self, group: &mut GroupShedding) {
        group.admissions.add(false);
        group.full_count -= usize::from(self.responses_left == 1);

        self.responses_left = self.responses_left.saturating_sub(1);
        self.rejections = Counts::default();
    }

    /// Records that the worker had no room for a call.
    pub(super) fn handle_full(&mut self, group: &mut GroupShedding) {
        group.full_count += usize::from(!self.is_full());
        self.responses_left = Self::FULL_RESPONSES;
    }

    /// Records a call that was rejected as overloaded. Returns whether the worker rejects more calls in a row than the load on its
    /// peers explains.
    pub(super) fn handle_rejected(&mut self, group: &mut GroupShedding) -> bool {
        self.handle_full(group);
        if self.rejections.calls == 0 {
            self.admissions_before = group.admissions;
        }

        self.rejections.add(true);
        group.admissions.add(true);

        let peers = group.admissions - self.admissions_before - self.rejections;
        self.rejections.evidence_against(peers) >= Self::CONCLUSIVE
    }
}
