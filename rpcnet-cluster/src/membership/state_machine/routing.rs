//! Passes messages and timers to the parts, and carries out the decisions that they return.

use std::net::SocketAddr;
use std::time::Instant;

use tracing::{debug, trace};

use super::Membership;
use crate::base::{Generation, NodeId, NodeState};
use crate::membership::dissemination::{self, Notice, PageSummary, PendingRequest};
use crate::membership::lifecycle::{Admission, CheckResult, exclusion, leader};
use crate::membership::limits::SWEEP_INTERVAL;
use crate::membership::message::{
    BUCKET_COUNT, Datagram, DatagramBody, Envelope, JoinRejection, PeerRequest, PeerResponse, RecordPage,
    Request, RequestPurpose, Transmit, addressee_hash,
};
use crate::membership::table::{
    MemberRecord, MemberUpdate, Observation, Recipient, Transition, UpdateSource, events_of,
};
use crate::membership::{
    MembershipOutput, StreamFailure, StreamRequestId, detection, lifecycle, partition_glue,
};
use crate::partition::PartitionOutput;

// The start and the end of an input, and timers.
impl Membership {
    /// Must be called before each input. Detects whether this node was stalled since its last tick.
    pub(super) fn begin_input(&mut self, now: Instant) {
        self.last_input_at = Some(now);
        if self.detector.detect_stall(now) {
            debug!(
                node = ?self.local_id(),
                health = self.detector.health_score(),
                "this node was stalled for more than two heartbeat intervals"
            );
            self.partitions.handle_pause(now);
        }
    }

    /// Must be called after each input. Updates everything that depends on several parts.
    pub(super) fn finish_input(&mut self, now: Instant) {
        if self.lifecycle.is_running() {
            self.announce_health(now);
            self.check_connectivity(now);
            while self.detector.update_monitors(now, &self.table).is_err() {
                self.table.grow_rings();
            }
            self.evaluate_partitions(now);
            for notice in self.disseminator.notices.pop_batch(now, &self.table) {
                self.notify(now, Some(notice));
            }
        } else {
            self.disseminator.discard_notices();
        }
        self.disseminator.gossip.schedule_round(now, &self.table, &mut self.rng);
    }

    /// Runs once per heartbeat interval.
    pub(super) fn tick(&mut self, now: Instant) {
        while let Some(request) = self.disseminator.requests.pop_expired(now) {
            self.route_failure(now, request, StreamFailure::TimedOut);
        }

        // One probe of a member that is not monitored ensures that each failure is detected, even if the views of the
        // nodes differ (SWIM's completeness).
        if self.lifecycle.is_running()
            && !self.detector.is_isolated()
            && let Some(id) =
                self.table.next_peer(&mut self.rng, |id| !self.detector.prober().is_monitored(id))
        {
            let decisions = self.detector.probe(now, &self.table, id, &mut self.rng);
            self.apply_detection(now, decisions);
        }

        if self.next_sweep_at.is_some_and(|at| at <= now) {
            self.table.sweep(now);
            self.next_sweep_at = Some(now + SWEEP_INTERVAL);
        }
    }

    /// Runs the timers that only a running node has.
    pub(super) fn run_timers(&mut self, now: Instant) {
        let decision = self.lifecycle.poll_deferred_claim(now, &self.table);
        self.apply_lifecycle(now, decision);

        for id in self.detector.due_monitors(now) {
            let decisions = self.detector.drive_monitor(now, &self.table, id, &mut self.rng);
            self.apply_detection(now, decisions);
        }
        for id in self.detector.due_suspects(now) {
            let decision = self.detector.judge_suspect(now, &self.table, id);
            self.apply_detection(now, decision);
        }

        self.contact_due_seeds(now);
        if let Some(request) = self.disseminator.anti_entropy.poll_request(now, &self.table, &mut self.rng) {
            self.request(now, &request);
        }
    }

    pub(super) fn contact_due_seeds(&mut self, now: Instant) {
        while self.lifecycle.is_running() {
            let is_responsive = self.detector.responsive(&self.table);
            let Some(seed) = self.lifecycle.seeds.poll_due(now, &self.table, is_responsive) else { return };
            if self.request(now, &self.lifecycle.seeds.join_request(&self.table, seed)).is_some() {
                self.lifecycle.seeds.record_request(seed);
            }
        }
    }

    pub(super) fn gossip_if_due(&mut self, now: Instant) {
        let is_responsive = self.detector.responsive(&self.table);
        if let Some(round) =
            self.disseminator.gossip.start_round(now, &self.table, is_responsive, &mut self.rng)
        {
            self.send_all(round);
            self.disseminator.gossip.finish_round(now, &self.table);
        }
    }

    fn announce_health(&mut self, now: Instant) {
        let degraded = self.detector.is_degraded(now);
        if lifecycle::must_announce_health(self.table.local_record(), degraded) {
            debug!(node = ?self.local_id(), degraded, "announcing a changed health of this node");
            self.raise_version(now, self.local_generation());
        }
    }

    fn check_connectivity(&mut self, now: Instant) {
        let seeds = self.lifecycle.seeds.addrs();
        let probes = self.detector.check_connectivity(now, &self.table, seeds, &mut self.rng);
        self.send_all(probes);

        for id in self.detector.detect_last_survivor(now, &self.table) {
            let decision = self.detector.suspect_if_silent(now, &self.table, id);
            self.apply_detection(now, decision);
        }
    }

    fn evaluate_partitions(&mut self, now: Instant) {
        let Self { partitions, quorum_rule, table, detector, lifecycle, rng, .. } = self;
        let exclusions =
            partition_glue::evaluate(partitions, now, quorum_rule, table, detector, lifecycle, rng);
        table.observe_all(now, exclusions);
        self.apply_partition_outputs(now);
    }
}

// Received messages.
impl Membership {
    pub(super) fn route_datagram(&mut self, now: Instant, from: SocketAddr, datagram: Datagram) {
        let Datagram { envelope, body, addressee, updates, .. } = datagram;
        let id = envelope.from;

        if self.table.get(id).is_some_and(|member| envelope.generation < member.record.generation) {
            // The rest of the datagram is as old as the process. The notices help processes that restarted with a clock
            // that was set back.
            let decision = match body {
                DatagramBody::SuspectNotice(notice) => {
                    self.lifecycle.handle_notice(now, &self.table, id, notice)
                }
                _ => Some(lifecycle::Decision::NotifyOtherProcess(id, from)),
            };
            return self.apply_lifecycle(now, decision);
        }

        // A notice never triggers another notice, or two nodes could send them to each other forever.
        let may_notify = !matches!(body, DatagramBody::SuspectNotice(_));
        self.route_envelope(now, &envelope, may_notify.then_some(from));
        let is_addressee = addressee.is_none_or(|hash| hash == addressee_hash(self.local_id()));
        if self.shares_records_with(id, is_addressee) {
            self.merge_all(now, updates, UpdateSource::Gossip);
        }
        self.route_body(now, from, id, body);
    }

    /// Two nodes exchange records only if they have met, or if the message has reached its addressee.
    ///
    /// Platforms give the address of an ended process to another one, which can belong to another cluster with the same name. Gossip and
    /// syncs are therefore meant for one member, and join requests for a node with the same seeds (see `lifecycle/join.rs`).
    fn shares_records_with(&self, peer: NodeId, has_reached_addressee: bool) -> bool {
        has_reached_addressee || self.table.has_met(peer)
    }

    fn route_body(&mut self, now: Instant, from: SocketAddr, id: NodeId, body: DatagramBody) {
        match body {
            DatagramBody::Ping { nonce } => {
                self.send(self.detector.handle_ping(&self.table, id, from, nonce));
            }
            DatagramBody::Ack { nonce } => {
                self.lifecycle.handle_ack(nonce);
                let decisions = self.detector.handle_ack(now, &self.table, id, nonce);
                self.apply_detection(now, decisions);
            }
            DatagramBody::PingReq { nonce, target } => {
                let transmit =
                    self.detector.handle_ping_request(now, &self.table, from, nonce, target, &mut self.rng);
                self.send(transmit);
            }
            DatagramBody::Nack { nonce } => {
                let decisions = self.detector.handle_helper_response(now, &self.table, id, nonce, false);
                self.apply_detection(now, decisions);
            }
            DatagramBody::Gossip => {}
            DatagramBody::SuspectNotice(notice) => {
                let decision = self.lifecycle.handle_notice(now, &self.table, id, notice);
                self.apply_lifecycle(now, decision);
                // From the envelope of the response, the sender learns whether the suspicion is refuted.
                self.send(Transmit::to_addr(from, DatagramBody::Gossip));
            }
        }
    }

    /// Processes the sender's data, which every message contains. Without `notify_addr`, as for stream messages, the sender
    /// gets no notice and its root hash is not compared.
    fn route_envelope(&mut self, now: Instant, sender: &Envelope, notify_addr: Option<SocketAddr>) {
        if sender.from == self.local_id() {
            return;
        }
        if let Some(notice) = sender.exclusion
            && self.lifecycle.is_new_exclusion(&self.table, notice)
            && self.partitions.handle_exclusion()
        {
            self.lifecycle.record_exclusion(&self.table, sender.from, notice);
        }

        if let Some(to) = notify_addr {
            self.disseminator.anti_entropy.compare_root_hash(now, &self.table, sender);
            self.notify(now, Notice::for_sender(&self.table, sender, to));
        }

        let Some(member) = self.table.get(sender.from) else { return };
        if sender.generation != member.record.generation {
            return;
        }
        let has_refuted = sender.incarnation > member.record.status.incarnation;
        self.table.observe(now, sender.from, Observation::Heard);
        if has_refuted {
            self.merge(now, sender.to_update(), UpdateSource::Owner);
        }

        self.lifecycle.seeds.record_sender(sender);
        if self.detector.prober().is_monitored(sender.from) {
            let exclusions = partition_glue::report_peer(&mut self.partitions, now, &self.table, sender);
            self.table.observe_all(now, exclusions);
        }
    }

    pub(super) fn route_request(
        &mut self,
        now: Instant,
        sender: &Envelope,
        request: PeerRequest,
    ) -> PeerResponse {
        self.route_envelope(now, sender, None);
        match request {
            PeerRequest::Join { record, known_addrs } => self.admit(now, sender, *record, &known_addrs),
            PeerRequest::Sync { bucket_hashes } => {
                PeerResponse::Page(dissemination::build_page(&self.table, &bucket_hashes, &mut self.rng))
            }
            PeerRequest::Push { updates } => {
                self.notify(now, Notice::for_removed_owner(&self.table, sender, &updates));
                self.merge_records(now, updates);
                PeerResponse::Done
            }
            PeerRequest::Ping => {
                self.table.observe(now, sender.from, Observation::StreamProbe);
                PeerResponse::Done
            }
        }
    }

    /// Answers the join request of another node.
    fn admit(
        &mut self,
        now: Instant,
        sender: &Envelope,
        record: MemberUpdate,
        known_addrs: &[SocketAddr],
    ) -> PeerResponse {
        let is_addressee = self.lifecycle.seeds.are_among(&self.table, known_addrs);
        if !self.shares_records_with(sender.from, is_addressee) {
            return PeerResponse::JoinRejected(JoinRejection::OtherSeeds);
        }
        if let Some((rejection, check)) = self.lifecycle.screen_join(now, &self.table, &record) {
            self.apply_lifecycle(now, check);
            return PeerResponse::JoinRejected(rejection);
        }

        self.notify(now, Notice::for_removed_owner(&self.table, sender, std::slice::from_ref(&record)));
        self.merge(now, record, UpdateSource::Owner);
        PeerResponse::Page(dissemination::build_page(&self.table, &[0; BUCKET_COUNT], &mut self.rng))
    }

    pub(super) fn route_response(
        &mut self,
        now: Instant,
        request: PendingRequest,
        sender: &Envelope,
        response: PeerResponse,
    ) {
        let is_from_other = sender.from != self.local_id();
        self.route_envelope(now, sender, None);

        match (request.purpose, response) {
            (RequestPurpose::Join, PeerResponse::Page(page)) => {
                self.finish_join(now, request.to, sender, page);
            }
            (RequestPurpose::Join, PeerResponse::JoinRejected(rejection)) => {
                let Self { lifecycle, table, partitions, rng, .. } = self;
                let decisions = lifecycle.handle_join_rejection(
                    now,
                    table,
                    request.to,
                    rejection,
                    partitions.has_baseline(),
                    rng,
                );
                self.apply_lifecycle(now, decisions);
            }
            (RequestPurpose::Sync { peer }, PeerResponse::Page(page))
                if self.shares_records_with(sender.from, sender.from == peer) =>
            {
                self.finish_sync(now, request.to, sender, page);
            }
            (RequestPurpose::Probe { target }, PeerResponse::Done) if is_from_other => {
                let PendingRequest { id, sent_at, .. } = request;
                let decisions =
                    self.detector.handle_stream_ack(now, &self.table, target, id, sent_at, sender.from);
                self.apply_detection(now, decisions);
            }
            (RequestPurpose::AddressCheck { member }, response) => {
                self.finish_address_check(now, member, Ok((sender.from, response)));
            }
            (RequestPurpose::DuplicateCheck, PeerResponse::Done) => {
                let decisions = self.lifecycle.finish_duplicate_check(now, &self.table, Some(sender));
                self.apply_lifecycle(now, decisions);
            }
            (RequestPurpose::Push, _) => {}
            // The response does not match the request, or comes from this node itself or from a stranger.
            _ => self.route_failure(now, request, StreamFailure::Unreachable),
        }

        // A response from this node itself does not prove that it is connected.
        if is_from_other {
            self.detector.record_response(now, &self.table);
        }
    }

    pub(super) fn route_failure(&mut self, now: Instant, request: PendingRequest, failure: StreamFailure) {
        let Self { table, detector, disseminator, lifecycle, partitions, rng, .. } = self;
        match request.purpose {
            RequestPurpose::Join => {
                let has_baseline = partitions.has_baseline();
                let output = lifecycle.seeds.handle_failure(
                    now,
                    table.local_id(),
                    request.to,
                    failure,
                    has_baseline,
                    rng,
                );
                self.outputs.extend(output);
            }
            RequestPurpose::Sync { peer } => disseminator.anti_entropy.handle_failure(now, peer),
            RequestPurpose::Probe { target } => {
                let decision = detector.handle_stream_failure(now, table, target, request.id, failure);
                self.apply_detection(now, decision);
            }
            RequestPurpose::AddressCheck { member } => self.finish_address_check(now, member, Err(failure)),
            RequestPurpose::DuplicateCheck => {
                let decisions = lifecycle.finish_duplicate_check(now, table, None);
                self.apply_lifecycle(now, decisions);
            }
            RequestPurpose::Push => {}
        }
    }

    fn finish_address_check(&mut self, now: Instant, member: NodeId, result: CheckResult) {
        let Self { table, detector, lifecycle, rng, .. } = self;
        let decisions =
            lifecycle.finish_address_check(now, table, member, result, detector.responsive(table), rng);
        self.apply_lifecycle(now, decisions);
    }

    fn finish_join(&mut self, now: Instant, seed: SocketAddr, sender: &Envelope, page: RecordPage) {
        let output = self.lifecycle.seeds.handle_success(now, self.table.local_id(), seed, sender);
        if sender.from != self.local_id() {
            debug!(
                node = ?self.local_id(),
                %seed,
                member = ?sender.from,
                records = page.updates.len(),
                "join request accepted"
            );
            self.notify(now, Notice::for_removed_sender(&self.table, sender, seed));
            self.merge_all(now, page.updates, UpdateSource::Stream { rebroadcast: false });
            self.disseminator.continue_sync(now, &self.table, sender, seed);
        }
        self.outputs.extend(output);
    }

    fn finish_sync(&mut self, now: Instant, peer: SocketAddr, sender: &Envelope, page: RecordPage) {
        let summary = PageSummary::new(&page);
        self.notify(now, Notice::for_removed_sender(&self.table, sender, peer));
        self.merge_records(now, page.updates);

        if let Some(push) = self.disseminator.finish_sync(now, &self.table, sender, peer, &summary) {
            self.request(now, &push);
        }
    }
}

// Changes of the table.
impl Membership {
    /// Merges the records of a sync.
    pub(in crate::membership) fn merge_records(&mut self, now: Instant, updates: Vec<MemberUpdate>) {
        let source = dissemination::source_of_synced(&updates);
        self.merge_all(now, updates, source);
    }

    fn merge_all(&mut self, now: Instant, updates: Vec<MemberUpdate>, source: UpdateSource) {
        updates.into_iter().for_each(|update| self.merge(now, update, source));
    }

    fn merge(&mut self, now: Instant, update: MemberUpdate, source: UpdateSource) {
        match self.lifecycle.screen_update(now, &self.table, &update) {
            Admission::Accepted => self.merge_accepted(now, update, source),
            Admission::Withheld(decision) => self.apply_lifecycle(now, decision),
        }
    }

    fn merge_accepted(&mut self, now: Instant, mut update: MemberUpdate, source: UpdateSource) {
        let may_be_partitioned = self.partitions.has_missing_members();
        let downgraded =
            detection::downgrade_outdated_verdict(now, &self.table, &mut update, source, may_be_partitioned);

        if let Some(transition) = self.table.apply_update(now, &update, &mut self.rng) {
            self.publish(now, &transition, downgraded.unwrap_or(source));
        }
        if downgraded.is_some() {
            self.disseminator.notices.push(update.id());
        }
    }

    pub(super) fn update_local_record(&mut self, now: Instant, record: MemberRecord) {
        if let Some(transition) =
            self.table.apply_update(now, &MemberUpdate::Full(record.into()), &mut self.rng)
        {
            self.publish(now, &transition, UpdateSource::Owner);
        }
    }

    fn raise_version(&mut self, now: Instant, generation: Generation) {
        let degraded = self.detector.is_degraded(now);
        self.update_local_record(
            now,
            lifecycle::next_version(self.table.local_record(), generation, degraded),
        );
    }

    /// Passes a change of the table to the other parts and to the application.
    fn publish(&mut self, now: Instant, transition: &Transition, source: UpdateSource) {
        let id = transition.id();
        let record = &transition.current.record;
        debug!(
            node = ?self.local_id(),
            member = ?id,
            state = ?transition.current.state,
            previous_state = ?transition.previous_state(),
            generation = record.generation.0,
            incarnation = record.status.incarnation.0,
            reports = ?record.status.suspicion_reports,
            ?source,
            "member updated"
        );
        self.disseminator.handle_transition(transition, source);

        let refutation =
            detection::learn_from_refutation(transition, self.local_id(), self.partitions.is_split());
        let exclusion =
            partition_glue::report_transition(&mut self.partitions, now, &self.quorum_rule, transition);
        for observation in refutation.into_iter().chain(exclusion) {
            self.table.observe(now, id, observation);
        }

        let events = events_of(transition, self.local_id(), || self.detector.phi(now, id));
        self.outputs.extend(events.into_iter().map(MembershipOutput::Event));

        let decisions = self.detector.handle_transition(now, &self.table, transition, source, &mut self.rng);
        self.apply_detection(now, decisions);
    }
}

// Decisions.
impl Membership {
    pub(super) fn apply_detection(
        &mut self,
        now: Instant,
        decisions: impl IntoIterator<Item = detection::Decision>,
    ) {
        use detection::Decision;

        for decision in decisions {
            match decision {
                Decision::Send(transmit) => self.send(transmit),
                Decision::ProbeByStream { target, request } => {
                    if let Some(id) = self.request(now, &request) {
                        self.detector.record_stream_probe(target, id);
                    }
                }
                Decision::Observe(id, observation) => self.table.observe(now, id, observation),
                Decision::Suspect { notice, report } => {
                    self.table.observe(now, report.id(), Observation::Notified(Recipient::Member));
                    self.send(notice);
                    self.merge(now, report, UpdateSource::Local);
                }
                Decision::MarkFailed(id) => {
                    if let Some(transition) = self.table.mark_failed(now, id, &mut self.rng) {
                        self.publish(now, &transition, UpdateSource::Local);
                    }
                }
                Decision::Contact(addr) => {
                    self.request(now, &self.lifecycle.seeds.join_request(&self.table, addr));
                }
            }
        }
    }

    pub(super) fn apply_lifecycle(
        &mut self,
        now: Instant,
        decisions: impl IntoIterator<Item = lifecycle::Decision>,
    ) {
        use lifecycle::Decision;

        for decision in decisions {
            match decision {
                Decision::Send(transmit) => self.send(transmit),
                Decision::Check(request) => {
                    if self.request(now, &request).is_none() {
                        self.lifecycle.cancel_check(request.purpose);
                    }
                }
                Decision::NotifyOtherProcess(id, to) => {
                    self.notify(now, Some(Notice { id, to, recipient: Recipient::OtherProcess }));
                }
                Decision::Observe(id, observation) => self.table.observe(now, id, observation),
                Decision::Merge(update, source) => self.merge_accepted(now, update, source),
                Decision::Refute(generation) => self.refute(now, generation),
                Decision::RaiseGeneration(generation) => self.raise_version(now, generation),
                Decision::Output(output) => self.outputs.push_back(output),
            }
        }
    }

    fn refute(&mut self, now: Instant, generation: Generation) {
        // After a network partition, a suspicion does not mean that this node was slow.
        if !self.partitions.is_split() {
            self.detector.record_own_refutation(now, generation == self.local_generation());
        }
        self.raise_version(now, generation);

        self.disseminator.gossip.push_refutation(now, self.local_id());
        self.gossip_if_due(now);
    }

    pub(super) fn apply_partition_outputs(&mut self, now: Instant) {
        while let Some(output) = self.partitions.poll_output() {
            match output {
                PartitionOutput::Event(event) => self.outputs.push_back(MembershipOutput::Event(event)),
                PartitionOutput::BecomeYoungest => {
                    if let Some(record) = leader::as_youngest(&self.table) {
                        self.update_local_record(now, record);
                    }
                }
                PartitionOutput::MarkLeft(id) => {
                    if let Some(mut update) =
                        self.table.get(id).map(|member| member.record.to_status_update())
                    {
                        update.set_state(NodeState::Left);
                        self.merge(now, update, UpdateSource::Local);
                    }
                }
                PartitionOutput::ContactPeers(missing) => {
                    trace!(node = ?self.local_id(), peers = ?missing, "probing the other side of the partition");
                    for to in missing {
                        let nonce = self.rng.u64(..);
                        self.send(Transmit::to_addr(to, DatagramBody::Ping { nonce }));
                    }
                    self.lifecycle.seeds.retry_now(now);
                }
            }
        }
    }
}

// Sent messages.
impl Membership {
    fn notify(&mut self, now: Instant, notice: Option<Notice>) {
        if let Some(notice) = notice
            && let Some(transmit) = notice.transmit(now, &self.table)
        {
            self.table.observe(now, notice.id, Observation::Notified(notice.recipient));
            self.send(transmit);
        }
    }

    pub(super) fn send_all(&mut self, transmits: Vec<Transmit>) {
        transmits.into_iter().for_each(|transmit| self.send(transmit));
    }

    fn send(&mut self, transmit: Transmit) {
        let envelope = transmit.receiver.map_or_else(|| self.envelope(), |id| self.envelope_to(id));
        self.outputs.extend(self.disseminator.encode_datagram(&self.table, &envelope, transmit));
    }

    /// Sends a request. Returns `None` if too many requests are pending.
    fn request(&mut self, now: Instant, request: &Request) -> Option<StreamRequestId> {
        let (id, output) = self.disseminator.start_request(now, &self.envelope(), request)?;
        self.outputs.push_back(output);
        Some(id)
    }

    /// Returns the data about this node that each message contains.
    pub(in crate::membership) fn envelope(&self) -> Envelope {
        let record = self.table.local_record();
        let (view_hash, in_minority) = self.partitions.local_side();
        // Nodes that lack the blocking seed in their list must not found a cluster with this node either.
        let is_founding_blocked = self.lifecycle.seeds.is_founding_blocked(self.partitions.has_baseline());

        Envelope {
            cluster_hash: self.cluster_hash,
            from: record.id,
            generation: record.generation,
            incarnation: record.status.incarnation,
            root_hash: self.table.root_hash(),
            health: self.detector.health_score(),
            view_hash,
            in_minority: in_minority || is_founding_blocked,
            degraded: record.status.degraded,
            is_established: self.partitions.is_established(),
            exclusion: None,
        }
    }

    /// Returns the envelope of a message to a member, which tells the member if it was excluded.
    pub(super) fn envelope_to(&self, id: NodeId) -> Envelope {
        let exclusion = exclusion::notice_for(&self.table, id, self.partitions.is_on_quorum_side());
        Envelope { exclusion, ..self.envelope() }
    }
}
