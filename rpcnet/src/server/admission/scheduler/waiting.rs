//! Moves calls into the queues of their methods, and out of them with a start or a refusal.

use std::{
    cmp::Reverse,
    time::{Duration, Instant},
};

use super::{Call, Ceilings, Gate, Refusal, Run, Scheduler, Ticket, queue::Waiter};

/// The factor by which an expected wait can be too long. A call that has a chance must not be refused for an estimate.
const WAIT_ERROR_MAX: u32 = 2;

impl Scheduler {
    /// Adds a call that has not started at once. [`poll_output`](Self::poll_output) returns its ticket with the decision.
    pub(crate) fn enqueue(&mut self, now: Instant, method: usize, call: Call) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;

        // Another worker can have room. A call keeps its place in any queue, but would be the last one in a line.
        let wait_in_line = self.wait_in_line(now, method);
        if wait_in_line.is_some() && call.wait_max == Some(Duration::ZERO) {
            self.refuse(method, ticket, Refusal::Full { expected_wait: wait_in_line });
            return ticket;
        }
        if let Some(run) = self.try_start(now, method, call.deadline, call.waited) {
            self.outputs.push_back((ticket, Ok(run)));
            return ticket;
        }

        self.methods[method].limit.iter_mut().for_each(|limit| limit.handle_reached(now));
        if let Some(refusal) = self.refusal_at_arrival(now, method, &call) {
            self.refuse(method, ticket, refusal);
        } else {
            let call_time = self.methods[method].call_time();
            self.methods[method].queue.push(now, ticket, call, call_time);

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

    /// Starts a waiting call out of turn, in the slot of a stream that it has ended. The slot counts twice until that stream is released.
    pub(crate) fn handle_reclaimed(&mut self, now: Instant, method: usize, ticket: Ticket) {
        let call_time = self.methods[method].call_time();
        if self.can_run(method)
            && let Some(decision) = self.methods[method].queue.pop_out_of_turn(now, ticket, call_time)
        {
            self.start_or_refuse(now, method, ticket, decision);
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let methods = self.waiting.iter().map(|method| &self.methods[*method]);
        methods.flat_map(|method| [method.queue.next_timeout(), self.stalls_at(method)]).flatten().min()
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        let mut next = self.waiting.first().copied();
        while let Some(index) = next {
            if self.stalls_at(&self.methods[index]).is_some_and(|at| at <= now) {
                self.methods[index].limit = None;
            }

            self.start_waiting(now);
            self.refuse_due(now, index);
            next = self.waiting.range(index + 1..).next().copied();
        }
    }

    fn refusal_at_arrival(&mut self, now: Instant, index: usize, call: &Call) -> Option<Refusal> {
        if self.is_hanging(&self.methods[index]) {
            return Some(Refusal::Hanging);
        }

        // A call that an automatic limit holds back takes the place that it would have had among the running ones.
        let Ceilings { running_max, queued_max, .. } = self.ceilings;
        let pace = self.methods[index].pace();
        let are_slots_full = self.is_queue_of_slots_full(now, index, call);
        let is_queue_full =
            are_slots_full || self.running + self.queued >= running_max.saturating_add(queued_max);

        let displaced = is_queue_full.then(|| self.find_displaceable(index, call, are_slots_full));
        let queue = &mut self.methods[index].queue;
        if displaced == Some(None) {
            queue.handle_overflow(now, call, pace.call_time);
            return Some(Refusal::QueueFull);
        }

        if call.wait_max == Some(Duration::ZERO) {
            let calls_ahead = queue.calls_ahead(now, call, pace);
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

    fn is_queue_of_slots_full(&self, now: Instant, index: usize, call: &Call) -> bool {
        let method = &self.methods[index];
        if !matches!(method.gate, Gate::Slots(_)) || method.queue.len() < self.ceilings.queued_max {
            return false;
        }

        // Calls that will expire anyway must not fill the connection, which other methods need too.
        let wait_min = self.expected_wait(index, method.queue.len()) / WAIT_ERROR_MAX;
        let will_expire =
            method.has_call_time() && call.deadline.is_some_and(|deadline| deadline < now + wait_min);
        will_expire || !self.ceilings.is_queue_elastic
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
            // Turns would let a method with long calls take almost all shared slots.
            let places = if matches!(method.gate, Gate::Slots(_)) { method.places } else { 0 };
            (method.queue.next_priority(), Reverse(places), Reverse(method.served_at))
        };
        let Some(index) = self
            .waiting
            .iter()
            .copied()
            .filter(|index| self.can_run(*index) && self.has_place(*index))
            .max_by_key(rank)
        else {
            return false;
        };

        let method = &mut self.methods[index];
        let Some((ticket, decision)) = method.queue.pop(now, method.pace()) else { return false };
        self.start_or_refuse(now, index, ticket, decision);
        true
    }

    fn start_or_refuse(
        &mut self,
        now: Instant,
        index: usize,
        ticket: Ticket,
        decision: Result<Waiter, Refusal>,
    ) {
        match decision {
            Ok(waiter) => self.start(now, index, ticket, &waiter),
            Err(refusal) => self.refuse(index, ticket, refusal),
        }
        self.handle_dequeued(now, index);
    }

    fn start(&mut self, now: Instant, index: usize, ticket: Ticket, waiter: &Waiter) {
        let method = &mut self.methods[index];
        method.served_at = Some(now);
        method.counts.waits += 1;
        method.counts.wait_time += now.saturating_duration_since(waiter.arrived_at);

        let run = Run::new(now, index, method.gate, waiter.call.deadline, waiter.call.waited);
        let run = self.handle_started(run);
        self.outputs.push_back((ticket, Ok(run)));
    }

    fn refuse_due(&mut self, now: Instant, index: usize) {
        let pace = self.methods[index].pace();

        while let Some((ticket, calls_ahead)) = self.methods[index].queue.pop_due(now, pace) {
            let refusal = match calls_ahead {
                Ok(calls) => Refusal::Full { expected_wait: Some(self.expected_wait(index, calls)) },
                Err(refusal) => refusal,
            };

            self.refuse(index, ticket, refusal);
            self.handle_dequeued(now, index);
        }
    }

    fn refuse(&mut self, method: usize, ticket: Ticket, refusal: Refusal) {
        let refusal = self.methods[method].handle_refused(refusal);
        self.outputs.push_back((ticket, Err(refusal)));
    }

    fn handle_dequeued(&mut self, now: Instant, index: usize) {
        self.queued -= 1;

        if self.methods[index].queue.len() == 0 {
            self.waiting.remove(&index);
        }
        if self.queued == 0 {
            (self.waiting_time, self.waiting_since) = (self.waiting_time(now), None);
        }
    }
}
