//! Moves calls into the queues of their methods, and out of them with a start or a refusal.

use std::{
    cmp::Reverse,
    time::{Duration, Instant},
};

use super::{Call, Ceilings, Gate, Refusal, Scheduler, Ticket};

impl Scheduler {
    /// Adds a call that has not started at once. [`poll_output`](Self::poll_output) returns its ticket with the decision.
    pub(crate) fn enqueue(&mut self, now: Instant, method: usize, call: Call) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;

        if let Some(run) = self.try_start(now, method) {
            self.outputs.push_back((ticket, Ok(run)));
        } else if let Some(refusal) = self.refusal_at_arrival(now, method, &call) {
            self.refuse(method, ticket, refusal);
        } else {
            let (call_time, state) = (self.time_needed(method), &mut self.methods[method]);
            state
                .limit
                .handle_held(now, call.deadline.map(|deadline| deadline.saturating_duration_since(now)));
            state.queue.push(now, ticket, call, call_time);
            if self.ceilings.fills_connection(state.counts.running + state.queue.flow_len(&call)) {
                state.queue.handle_connection_full();
            }

            self.queued += 1;
            self.waiting.insert(method);
            self.waiting_since.get_or_insert(now);
            self.handle_timeout(now);
        }
        ticket
    }

    /// Removes a waiting call whose client has given up.
    pub(crate) fn handle_cancelled(&mut self, now: Instant, method: usize, ticket: Ticket) {
        if self.methods[method].queue.remove(ticket).is_some() {
            self.handle_dequeued(now, method);
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let methods = self.waiting.iter().map(|method| &self.methods[*method]);
        let timeouts = methods.flat_map(|method| [method.queue.next_timeout(), method.limit_timeout()]);
        timeouts.chain((0..self.commons.len()).map(|group| self.common_timeout(group))).flatten().min()
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        for group in 0..self.commons.len() {
            if self.common_timeout(group).is_some_and(|at| at <= now) {
                self.end_common_limit(group);
            }
        }

        let mut next = self.waiting.first().copied();
        while let Some(index) = next {
            let method = &mut self.methods[index];
            while method.limit_timeout().is_some_and(|at| at <= now) {
                method.limit.handle_timeout(now, method.counts.running, method.queue.len());
            }

            self.start_waiting(now);
            self.refuse_due(now, index);
            next = self.waiting.range(index + 1..).next().copied();
        }
    }

    /// Returns the time that a waiting call needs to be worth starting. A surge that is only held back loses no call to an estimate.
    fn time_needed(&self, index: usize) -> Duration {
        let method = &self.methods[index];
        let is_limited = matches!(method.gate, Gate::Slots(_))
            || method.limit.found().is_some()
            || method.member.is_some()
            || self.running + 1 >= self.ceilings.running_max;
        if is_limited { method.call_time() } else { Duration::ZERO }
    }

    fn refusal_at_arrival(&mut self, now: Instant, index: usize, call: &Call) -> Option<Refusal> {
        if self.is_hanging(&self.methods[index]) {
            return Some(Refusal::Hanging);
        }

        // A call that an automatic limit holds back takes the place that it would have had among the running ones.
        let Ceilings { running_max, queued_max, .. } = self.ceilings;
        let (call_time, method) = (self.time_needed(index), &self.methods[index]);
        let are_slots_full = matches!(method.gate, Gate::Slots(_)) && method.queue.len() >= queued_max;
        let is_queue_full =
            are_slots_full || self.running + self.queued >= running_max.saturating_add(queued_max);

        let displaced = is_queue_full.then(|| self.find_displaceable(index, call, are_slots_full));
        let queue = &mut self.methods[index].queue;
        if displaced == Some(None) {
            queue.handle_overflow(now, call, call_time);
            return Some(Refusal::QueueFull);
        }

        if call.wait_max == Some(Duration::ZERO) {
            let calls_ahead = queue.calls_ahead(now, call, call_time);
            return Some(Refusal::Full {
                expected_wait: calls_ahead.map(|calls| self.expected_wait(index, calls)),
            });
        }
        if let Some((method, ticket)) = displaced.flatten() {
            self.handle_cancelled(now, method, ticket);
            self.refuse(method, ticket, Refusal::QueueFull);
        }
        None
    }

    /// Returns a waiting call of a lower priority or of a busier flow than `call`, with its method.
    fn find_displaceable(
        &self,
        index: usize,
        call: &Call,
        is_within_method: bool,
    ) -> Option<(usize, Ticket)> {
        let own_len = self.methods[index].queue.flow_len(call);
        let methods = self.waiting.iter().filter(|other| !is_within_method || **other == index);
        let found = methods
            .filter_map(|other| Some((self.methods[*other].queue.displaceable(call, own_len)?, *other)));

        found.max().map(|((_, _, ticket), method)| (method, ticket))
    }

    /// Starts waiting calls while there is room. Methods take turns within each priority.
    #[inline]
    pub(super) fn start_waiting(&mut self, now: Instant) {
        while self.queued > 0 && self.start_next(now) {}
    }

    fn start_next(&mut self, now: Instant) -> bool {
        let rank = |index: &usize| {
            let method = &self.methods[*index];
            // Under the common limit, turns would let a method with long calls take almost all places.
            let places = if method.member.is_some() { method.counts.running } else { 0 };
            (method.queue.next_priority(), Reverse(places), Reverse(method.served_at))
        };
        let Some(index) = self.waiting.iter().copied().filter(|index| self.has_room(*index)).max_by_key(rank)
        else {
            return false;
        };

        let (call_time, method) = (self.time_needed(index), &mut self.methods[index]);
        let Some((ticket, result)) = method.queue.pop(now, call_time) else { return false };
        match result {
            Ok(waiter) => {
                method.served_at = Some(now);
                method.counts.waits += 1;
                method.counts.wait_time += now.saturating_duration_since(waiter.arrived_at);

                let run = self.start(now, index);
                self.outputs.push_back((ticket, Ok(run)));
            }
            Err(refusal) => self.refuse(index, ticket, refusal),
        }

        self.handle_dequeued(now, index);
        true
    }

    fn refuse_due(&mut self, now: Instant, index: usize) {
        loop {
            let full = Refusal::Full {
                expected_wait: Some(self.expected_wait(index, self.methods[index].queue.len())),
            };
            let call_time = self.time_needed(index);
            let Some((ticket, refusal)) = self.methods[index].queue.pop_due(now, call_time, full) else {
                return;
            };

            self.refuse(index, ticket, refusal);
            self.handle_dequeued(now, index);
        }
    }

    fn refuse(&mut self, method: usize, ticket: Ticket, refusal: Refusal) {
        self.methods[method].counts.shed += u64::from(!matches!(refusal, Refusal::Full { .. }));
        self.outputs.push_back((ticket, Err(refusal)));
    }

    fn handle_dequeued(&mut self, now: Instant, index: usize) {
        let method = &mut self.methods[index];
        method.limit.set_shedding(method.queue.shed_timeout().is_some());
        self.queued -= 1;

        if method.queue.len() == 0 {
            method.limit.handle_queue_empty();
            self.waiting.remove(&index);
        }
        if self.queued == 0 {
            (self.waiting_time, self.waiting_since) = (self.waiting_time(now), None);
        }
    }
}
