//! Random operations on calls with streams.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::{prelude::*, sample::Index};

use super::super::*;
use crate::wire::{
    ConnectionUsage,
    flow_control::{ItemQueue, ReadStatus},
};

/// A small window, so that it is often full.
const WINDOW: u32 = 8 << 10;

const ROUND_TRIP: Duration = Duration::from_millis(10);

/// The end (true for the server) and the index of the call.
type StreamTarget = (bool, Index);

#[derive(Debug, Clone)]
enum Operation {
    Open {
        timeout_ms: Option<u16>,
    },
    Respond {
        which: Index,
        stream: bool,
    },
    Write {
        target: StreamTarget,
        bytes: usize,
        items: usize,
    },
    Read {
        target: StreamTarget,
    },
    Finish {
        target: StreamTarget,
        complete: bool,
    },
    StopReading(Index),
    Close(Index),
    Transmit {
        from_client: bool,
        at_most: usize,
    },
    AdvanceTime {
        millis: u16,
    },
    /// Writes, transmits and reads for several round trips, as a reader that keeps up does.
    Flow {
        target: StreamTarget,
        round_trips: usize,
    },
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let at = || any::<StreamTarget>();
    let bytes = prop_oneof![6 => 0..600usize, 1 => 0..40_000usize];
    let operation = prop_oneof![
        3 => prop::option::weighted(0.2, 100..2000u16).prop_map(|timeout_ms| Operation::Open { timeout_ms }),
        3 => (any::<Index>(), prop::bool::weighted(0.8)).prop_map(|(which, stream)| Operation::Respond { which, stream }),
        10 => (at(), bytes, 1..20usize).prop_map(|(at, bytes, items)| Operation::Write { target: at, bytes, items }),
        10 => at().prop_map(|at| Operation::Read { target: at }),
        1 => (at(), any::<bool>()).prop_map(|(at, complete)| Operation::Finish { target: at, complete }),
        1 => any::<Index>().prop_map(Operation::StopReading),
        1 => any::<Index>().prop_map(Operation::Close),
        12 => (any::<bool>(), 1..20_000usize)
            .prop_map(|(from_client, at_most)| Operation::Transmit { from_client, at_most }),
        1 => (1..300u16).prop_map(|millis| Operation::AdvanceTime { millis }),
        1 => (at(), 1..5usize).prop_map(|(target, round_trips)| Operation::Flow { target, round_trips }),
    ];
    prop::collection::vec(operation, 1..120)
}

/// The expected state of one stream.
#[derive(Default)]
struct StreamModel {
    /// The numbers of the items that were written but not read.
    unread_items: VecDeque<u32>,
    next_item: u32,
    ended: bool,
    fully_read: bool,
}

/// The expected state of all calls. Each call has the stream of the client and that of the server.
#[derive(Default)]
struct CallModel {
    calls: BTreeMap<StreamId, [StreamModel; 2]>,
    /// Calls that the server has received but not answered.
    pending_calls: Vec<StreamId>,
    /// All calls that the server has received.
    known_calls: BTreeSet<StreamId>,
    undelivered_bytes: [BytesMut; 2],
}

/// Creates an item that contains its number.
fn numbered_item(number: u32, bytes: usize) -> Bytes {
    let mut item = number.to_le_bytes().to_vec();
    item.resize(bytes.max(4), 7);
    item.into()
}

struct Simulation {
    pair: ConnectionPair,
    model: CallModel,
    /// The largest growth that the windows of one end have had.
    window_growth_peak: usize,
}

impl Simulation {
    fn new() -> Self {
        let limits = Limits { stream_window: WINDOW, streams_max: 8, ..Limits::default() };
        Self {
            pair: ConnectionPair::with_limits(limits, limits),
            model: CallModel::default(),
            window_growth_peak: 0,
        }
    }

    /// Creates ends whose windows grow, with a round trip of 10 ms and a budget that two streams can use up.
    fn with_growing_windows() -> Self {
        let limits = Limits {
            stream_window: WINDOW,
            streams_max: 8,
            buffered_bytes_max: 100_000,
            ..Limits::default()
        };
        let start = Instant::now();
        let [client, server] = [Role::Connector, Role::Acceptor].map(|role| {
            let mut endpoint = TestEndpoint::new(role, limits, start);
            endpoint.connection.let_windows_grow();
            endpoint
        });

        let mut pair = ConnectionPair { now: start + ROUND_TRIP, client, server };
        pair.exchange();
        Self { pair, model: CallModel::default(), window_growth_peak: 0 }
    }

    fn pick_call(&self, which: &Index) -> Option<StreamId> {
        let count = self.model.calls.len();
        (count > 0).then(|| *self.model.calls.keys().nth(which.index(count)).unwrap())
    }

    fn connection(&mut self, server: bool) -> &mut Connection {
        if server { &mut self.pair.server.connection } else { &mut self.pair.client.connection }
    }

    fn run(&mut self, operation: Operation) {
        match operation {
            Operation::Open { timeout_ms } => self.open(timeout_ms),
            Operation::Respond { which, stream } => {
                if !self.model.pending_calls.is_empty() {
                    let id = self.model.pending_calls.remove(which.index(self.model.pending_calls.len()));
                    self.pair.server.connection.send_response(id, Ok(ok_response("")), stream);
                }
            }
            Operation::Write { target: (server, which), bytes, items } => {
                if let Some(id) = self.pick_call(&which) {
                    self.write(server, id, bytes, items);
                }
            }
            Operation::Read { target: (server, which) } => {
                if let Some(id) = self.pick_call(&which)
                    && (!server || self.model.known_calls.contains(&id))
                {
                    self.read(server, id);
                }
            }
            Operation::Finish { target: (server, which), complete } => {
                if let Some(id) = self.pick_call(&which) {
                    let abort_status =
                        Status::new(Reason::StreamAborted, Executed::Yes, "aborted by the test");
                    self.connection(server)
                        .finish_stream(id, if complete { Ok(()) } else { Err(abort_status) });
                    self.model.calls.get_mut(&id).unwrap()[usize::from(server)].ended = true;
                }
            }
            Operation::StopReading(which) => {
                if let Some(id) = self.pick_call(&which)
                    && self.model.known_calls.contains(&id)
                {
                    self.pair.server.connection.stop_reading(id);
                    self.model.calls.get_mut(&id).unwrap()[0].fully_read = true;
                }
            }
            Operation::Close(which) => {
                if let Some(id) = self.pick_call(&which) {
                    self.pair.client.connection.close_call(id);
                    self.model.calls.remove(&id);
                }
            }
            Operation::Flow { target, round_trips } => (0..round_trips).for_each(|_| self.flow(target)),
            Operation::Transmit { from_client, at_most } => self.transmit(from_client, at_most),
            Operation::AdvanceTime { millis } => {
                self.pair.now += Duration::from_millis(millis.into());
                self.pair.client.connection.handle_timeout(self.pair.now);
                self.pair.server.connection.handle_timeout(self.pair.now);
            }
        }
        self.check_outputs();
    }

    fn flow(&mut self, (server, which): StreamTarget) {
        self.run(Operation::Write { target: (server, which), bytes: 4000, items: 10 });
        self.run(Operation::Transmit { from_client: !server, at_most: usize::MAX });
        (0..10).for_each(|_| self.run(Operation::Read { target: (!server, which) }));
        self.pair.now += ROUND_TRIP;
        self.run(Operation::Transmit { from_client: server, at_most: usize::MAX });
    }

    fn open(&mut self, timeout_ms: Option<u16>) {
        let timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
        let head = CallHead { streaming: true, items_follow: true, ..call_head(timeout) };
        let call = TestCall { head, payload: Bytes::new() };
        if let Ok(id) = self.pair.client.connection.open(self.pair.now, &call) {
            self.model.calls.insert(id, <[StreamModel; 2]>::default());
        }
    }

    fn write(&mut self, server: bool, id: StreamId, bytes: usize, items: usize) {
        let written = &self.model.calls[&id][usize::from(server)];
        if written.ended {
            return;
        }
        let first = written.next_item;
        let mut queue: ItemQueue = (0..items as u32).map(|n| numbered_item(first + n, bytes)).collect();
        self.connection(server).write_items(id, &mut queue);
        let taken = (items - std::iter::from_fn(|| queue.pop()).count()) as u32;
        let written = &mut self.model.calls.get_mut(&id).unwrap()[usize::from(server)];
        written.next_item += taken;
        written.unread_items.extend(first..first + taken);
        // Only the last item can be larger than the window, because it is sent in parts.
        let unread_bytes = written.unread_items.len().saturating_sub(1) * (bytes.max(4) + 16);
        let bound = 2 * (WINDOW as usize + self.window_growth_peak) + 40_016;
        assert!(taken == 0 || bytes > 600 || unread_bytes <= bound, "{unread_bytes} unread bytes");
    }

    /// Reads the available items at one end, and compares them with the items that the other end has written.
    fn read(&mut self, server: bool, id: StreamId) {
        let mut batch = ItemQueue::default();
        let status = self.connection(server).read_items(id, &mut batch);
        let written = &mut self.model.calls.get_mut(&id).unwrap()[usize::from(!server)];
        let mut items = 0;
        while let Some(item) = batch.pop() {
            items += 1;
            assert!(!written.fully_read, "no item follows the end");
            let number = u32::from_le_bytes(*item.first_chunk().unwrap());
            assert_eq!(Some(number), written.unread_items.pop_front(), "each item arrives once and in order");
        }
        match status {
            ReadStatus::Items => assert!(items > 0),
            ReadStatus::Pending => {}
            ReadStatus::Ended(end) => {
                if end.is_ok() && !written.fully_read {
                    assert!(
                        written.ended && written.unread_items.is_empty(),
                        "a complete stream has all items"
                    );
                }
                written.fully_read = true;
            }
        }
    }

    fn transmit(&mut self, from_client: bool, at_most: usize) {
        let Self { pair, model, .. } = self;
        let endpoint = if from_client { &mut pair.client } else { &mut pair.server };
        let undelivered = &mut model.undelivered_bytes[usize::from(from_client)];
        undelivered.extend_from_slice(&endpoint.transmit());
        let part = undelivered.split_to(undelivered.len().min(at_most));
        let to = if from_client { &mut pair.server } else { &mut pair.client };
        to.receive(pair.now, &part);
    }

    fn check_outputs(&mut self) {
        for output in self.pair.client.drain_outputs() {
            match output {
                ConnectionOutput::Closed(reason) => panic!("the client closed: {reason}"),
                ConnectionOutput::ResponseReceived { id, items_follow: false, .. } => {
                    self.pair.client.connection.close_call(id);
                    self.model.calls.remove(&id);
                }
                _ => {}
            }
        }
        for output in self.pair.server.drain_outputs() {
            match output {
                ConnectionOutput::CallReceived(call) => {
                    self.model.pending_calls.push(call.id);
                    self.model.known_calls.insert(call.id);
                }
                ConnectionOutput::CallCancelled(id) => self.model.pending_calls.retain(|call| *call != id),
                ConnectionOutput::Closed(reason) => panic!("the server closed: {reason}"),
                _ => {}
            }
        }
        for endpoint in [&self.pair.client, &self.pair.server] {
            self.window_growth_peak = self.window_growth_peak.max(endpoint.connection.audit().window_growth);
        }
    }

    /// Responds to all calls and closes them. Then neither end may have calls or resources left.
    fn finish(mut self) {
        for _ in 0..4 {
            self.transmit(true, usize::MAX);
            self.check_outputs();
            for id in std::mem::take(&mut self.model.pending_calls) {
                self.pair.server.connection.send_response(id, Ok(ok_response("")), false);
            }
            for id in self.model.calls.keys().copied().collect::<Vec<_>>() {
                self.pair.server.connection.finish_stream(id, Ok(()));
            }
            self.transmit(false, usize::MAX);
            self.check_outputs();
        }
        for id in std::mem::take(&mut self.model.calls).into_keys() {
            self.pair.client.connection.close_call(id);
        }
        self.transmit(true, usize::MAX);
        self.transmit(false, usize::MAX);
        self.check_outputs();
        assert!(self.pair.client.connection.is_idle(), "the client is idle");
        assert!(self.pair.server.connection.is_idle(), "the server is idle");
        assert_eq!(
            self.pair.client.connection.audit(),
            ConnectionUsage::default(),
            "the client uses no resources"
        );
        assert_eq!(
            self.pair.server.connection.audit(),
            ConnectionUsage::default(),
            "the server uses no resources"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn transfers_each_item_once_and_in_order(operations in operations()) {
        let mut simulation = Simulation::new();
        operations.into_iter().for_each(|operation| simulation.run(operation));
        simulation.finish();
    }

    #[test]
    fn growing_windows_keep_the_items_in_order_and_return_their_memory(operations in operations(), which: Index) {
        let mut simulation = Simulation::with_growing_windows();
        simulation.run(Operation::Open { timeout_ms: None });
        simulation.run(Operation::Flow { target: (false, which), round_trips: 3 });
        prop_assert!(simulation.window_growth_peak > 0);

        operations.into_iter().for_each(|operation| simulation.run(operation));
        simulation.finish();
    }
}
