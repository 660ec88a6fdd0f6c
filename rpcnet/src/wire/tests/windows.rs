//! Windows that grow, on a simulated link with a latency and a bandwidth.

use std::{collections::VecDeque, sync::Arc, sync::atomic::Ordering::Relaxed};

use uuid::Uuid;

use super::*;
use crate::wire::flow_control::{ItemQueue, ReadStatus};

const MIB: usize = 1 << 20;
const TICK: Duration = Duration::from_millis(1);
static ITEM: [u8; MIB] = [7; MIB];

/// One direction of a link. Like a socket with a large buffer, it accepts all data at once.
#[derive(Default)]
struct Link {
    queued: BytesMut,
    in_flight: VecDeque<BytesMut>,
}

impl Link {
    /// Sends the data of one tick, and returns the data that arrives in it.
    fn tick(&mut self, from: &mut TestEndpoint, path: Path) -> BytesMut {
        self.queued.unsplit(from.transmit());
        self.in_flight.push_back(self.queued.split_to(self.queued.len().min(path.bytes_per_tick)));

        let has_arrived = self.in_flight.len() >= path.round_trip_ticks / 2;
        if has_arrived { self.in_flight.pop_front().unwrap() } else { BytesMut::new() }
    }
}

#[derive(Clone, Copy)]
struct Path {
    round_trip_ticks: usize,
    bytes_per_tick: usize,
}

/// 100 MiB/s with a round trip of 20 ms: the bandwidth-delay product is 2 MiB.
const LONG_PATH: Path = Path { round_trip_ticks: 20, bytes_per_tick: MIB / 10 };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Download,
    Upload,
}

const DIRECTIONS: [Direction; 2] = [Direction::Download, Direction::Upload];

/// Endless streams in one direction.
struct Transfer {
    pair: ConnectionPair,
    path: Path,
    direction: Direction,
    to_server: Link,
    to_client: Link,
    streams: Vec<(StreamId, ItemQueue)>,
    /// The readers take one item in this number of ticks. With `None`, they take all items at once.
    ticks_per_item: Option<usize>,
    /// The first streams, whose readers take nothing.
    paused_streams: usize,
    item_bytes: usize,
    /// Whether the writers have stopped.
    is_quiet: bool,
    ticks: usize,
}

impl Transfer {
    fn new(direction: Direction, path: Path, streams: usize) -> Self {
        Self::with_limits(direction, path, streams, Limits::default(), &ServerMemory::new(usize::MAX))
    }

    fn with_limits(
        direction: Direction,
        path: Path,
        streams: usize,
        limits: Limits,
        memory: &Arc<ServerMemory>,
    ) -> Self {
        let mut transfer = Self::connect(direction, path, limits, memory);
        transfer.open_streams(streams);
        transfer
    }

    fn connect(direction: Direction, path: Path, limits: Limits, memory: &Arc<ServerMemory>) -> Self {
        let now = Instant::now();
        let ids = ServerIds { process: Uuid::nil(), records: Uuid::nil() };
        let client = TestEndpoint::new(Role::Connector, limits, now);
        let mut server = TestEndpoint::new(Role::Acceptor, limits, now);
        server.connection = server.connection.with_server(ids, MethodVersions::default(), memory);

        let mut transfer = Self {
            pair: ConnectionPair { now, client, server },
            path,
            direction,
            to_server: Link::default(),
            to_client: Link::default(),
            streams: Vec::new(),
            ticks_per_item: None,
            paused_streams: 0,
            item_bytes: 64 << 10,
            is_quiet: false,
            ticks: 0,
        };
        transfer.run(path.round_trip_ticks);
        transfer
    }

    fn open_streams(&mut self, count: usize) {
        let items_follow = self.direction == Direction::Upload;
        let head = CallHead { streaming: true, items_follow, ..call_head(None) };
        for _ in 0..count {
            let id = self.pair.client.connection.open_call(self.pair.now, &head, &Bytes::new()).unwrap();
            self.streams.push((id, ItemQueue::default()));
        }
    }

    /// Returns the number of bytes that the readers have read.
    fn run(&mut self, ticks: usize) -> usize {
        (0..ticks).map(|_| self.tick()).sum()
    }

    fn tick(&mut self) -> usize {
        self.ticks += 1;
        self.pair.now += TICK;
        let ConnectionPair { now, client, server } = &mut self.pair;

        let to_server = self.to_server.tick(client, self.path);
        let to_client = self.to_client.tick(server, self.path);
        server.receive(*now, &to_server);
        client.receive(*now, &to_client);
        client.drain_outputs();
        for call in server.take_calls() {
            server.connection.send_response(call.id, Ok(ok_response("")), true);
        }
        assert!(!client.connection.is_closed() && !server.connection.is_closed());

        let (writer, reader, link) = match self.direction {
            Direction::Download => (server, client, &mut self.to_client),
            Direction::Upload => (client, server, &mut self.to_server),
        };
        let batches = match self.ticks_per_item {
            Some(ticks) => usize::from(self.ticks.is_multiple_of(ticks)),
            None => usize::MAX,
        };
        let mut read_bytes = 0;
        for (index, (id, unsent)) in self.streams.iter_mut().enumerate() {
            while !self.is_quiet && write_item(writer, *id, unsent, self.item_bytes) == WriteStatus::Done {
                link.queued.unsplit(writer.transmit());
            }
            let batches = if index < self.paused_streams { 0 } else { batches };
            read_bytes += std::iter::from_fn(|| read_batch(reader, *id)).take(batches).sum::<usize>();
        }
        read_bytes
    }

    /// Returns the number of bytes by which the windows of the readers have grown.
    fn growth(&self) -> usize {
        self.pair.client.connection.audit().window_growth + self.pair.server.connection.audit().window_growth
    }

    fn close_calls(&mut self) {
        self.streams.drain(..).for_each(|(id, _)| self.pair.client.connection.close_call(id));
        self.run(400);
    }
}

fn write_item(writer: &mut TestEndpoint, id: StreamId, unsent: &mut ItemQueue, bytes: usize) -> WriteStatus {
    if unsent.is_empty() {
        unsent.push(Bytes::from_static(&ITEM[..bytes]));
    }
    writer.connection.write_items(id, unsent)
}

fn read_batch(reader: &mut TestEndpoint, id: StreamId) -> Option<usize> {
    let mut batch = ItemQueue::default();
    matches!(reader.connection.read_items(id, &mut batch), ReadStatus::Items).then(|| batch.byte_len())
}

#[test]
fn a_stream_fills_the_link_after_five_round_trips() {
    for direction in DIRECTIONS {
        let mut transfer = Transfer::new(direction, LONG_PATH, 1);
        transfer.run(100);

        let read_bytes = transfer.run(200);
        assert!(read_bytes > 19 * MIB, "{direction:?}: {read_bytes}");
        assert!(
            transfer.growth() <= 9 * MIB,
            "four times the bandwidth-delay product: {}",
            transfer.growth()
        );
    }
}

/// Returns a connection on which a fast stream has ended.
fn after_a_fast_stream(direction: Direction) -> Transfer {
    let mut transfer = Transfer::new(direction, LONG_PATH, 1);
    transfer.run(300);
    transfer.close_calls();
    transfer
}

#[test]
fn a_later_stream_fills_the_link_after_two_round_trips() {
    for (direction, item_bytes) in
        DIRECTIONS.into_iter().flat_map(|direction| [(direction, 64 << 10), (direction, MIB)])
    {
        let mut transfer = Transfer { item_bytes, ..after_a_fast_stream(direction) };
        transfer.open_streams(1);

        let read_bytes = transfer.run(85);
        assert!(read_bytes >= 4 * MIB, "{direction:?}, {item_bytes}: {read_bytes}");
        assert!(transfer.growth() <= 9 * MIB, "{direction:?}: {}", transfer.growth());
    }
}

#[test]
fn streams_that_start_fast_and_become_idle_share_the_learned_window() {
    for direction in DIRECTIONS {
        let mut transfer = after_a_fast_stream(direction);
        transfer.path.bytes_per_tick = 4 * MIB;
        transfer.open_streams(20);
        let read_bytes = transfer.run(15);

        transfer.is_quiet = true;
        assert!(read_bytes + transfer.run(200) > 3 * MIB, "{direction:?}");
        assert!(transfer.growth() <= 9 * MIB, "{direction:?}: {}", transfer.growth());
    }
}

#[test]
fn a_later_stream_with_a_slow_or_paused_reader_gets_no_growth() {
    for direction in DIRECTIONS {
        for (ticks_per_item, paused_streams) in [(Some(10), 0), (Some(100), 0), (None, 1)] {
            let mut transfer = Transfer { ticks_per_item, paused_streams, ..after_a_fast_stream(direction) };
            transfer.open_streams(1);
            for _ in 0..300 {
                transfer.tick();
                assert_eq!(transfer.growth(), 0, "{direction:?}, {ticks_per_item:?}");
            }
        }
    }
}

#[test]
fn a_later_stream_with_few_items_does_not_get_the_learned_window() {
    for direction in DIRECTIONS {
        let mut transfer = after_a_fast_stream(direction);
        transfer.path.bytes_per_tick = 2 << 10;
        transfer.open_streams(1);
        for _ in 0..500 {
            transfer.tick();
            assert!(transfer.growth() < MIB / 4, "{direction:?}: {}", transfer.growth());
        }
    }
}

#[test]
fn a_configured_window_does_not_grow() {
    for direction in DIRECTIONS {
        let limits = Limits { stream_window: 512 << 10, ..Limits::default() };
        let mut transfer =
            Transfer::with_limits(direction, LONG_PATH, 1, limits, &ServerMemory::new(usize::MAX));

        assert!((4 * MIB..=5 * MIB).contains(&transfer.run(200)));
        assert_eq!(transfer.growth(), 0);
    }
}

/// The items of a larger window would wait in the socket, and each small call behind them.
#[test]
fn a_window_does_not_grow_on_a_link_that_it_already_fills() {
    for direction in DIRECTIONS {
        let mut transfer = Transfer::new(direction, Path { round_trip_ticks: 2, bytes_per_tick: 4 << 10 }, 1);
        for _ in 0..1000 {
            transfer.tick();
            assert_eq!(transfer.growth(), 0, "{direction:?}");
        }
    }
}

#[test]
fn a_server_measures_the_round_trip_with_a_ping_if_the_first_call_is_late() {
    let memory = ServerMemory::new(usize::MAX);
    let mut transfer = Transfer::connect(Direction::Upload, LONG_PATH, Limits::default(), &memory);
    transfer.run(3000);
    transfer.open_streams(1);
    transfer.run(120);

    assert!(transfer.run(200) > 19 * MIB);
    assert!(transfer.growth() <= 10 * MIB, "{}", transfer.growth());
}

#[test]
fn a_slow_reader_gets_no_growth() {
    // The first reader takes half of what the initial window allows.
    for (direction, ticks) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, 10), (direction, 100)])
    {
        let mut transfer = Transfer::new(direction, LONG_PATH, 1);
        transfer.ticks_per_item = Some(ticks);
        for _ in 0..1000 {
            transfer.tick();
            assert_eq!(transfer.growth(), 0, "{direction:?}, {ticks}");
        }
    }
}

#[test]
fn a_window_shrinks_when_its_reader_slows_down_and_can_grow_again() {
    for direction in DIRECTIONS {
        let mut transfer = Transfer::new(direction, LONG_PATH, 1);
        transfer.run(200);
        assert!(transfer.growth() > 4 * MIB);

        transfer.ticks_per_item = Some(25);
        transfer.run(15_000);
        assert_eq!(transfer.growth(), 0, "{direction:?}");

        transfer.ticks_per_item = None;
        transfer.run(150);
        assert!(transfer.run(200) > 19 * MIB, "{direction:?}");
    }
}

#[test]
fn one_window_has_a_maximum() {
    let mut transfer =
        Transfer::new(Direction::Download, Path { bytes_per_tick: usize::MAX, ..LONG_PATH }, 1);
    transfer.run(160);

    assert_eq!(transfer.growth(), 16 * MIB - Limits::default().stream_window as usize);
}

#[test]
fn paused_streams_do_not_slow_down_another_one() {
    for direction in DIRECTIONS {
        let path = Path { round_trip_ticks: 50, bytes_per_tick: usize::MAX };
        let mut transfer = Transfer::new(direction, path, 0);

        let ticks = [(); 4].map(|()| {
            transfer.open_streams(1);
            let started_at = transfer.ticks;
            let mut read_bytes = 0;
            while read_bytes < 128 * MIB {
                read_bytes += transfer.tick();
            }

            transfer.paused_streams += 1;
            transfer.ticks - started_at
        });
        assert!(ticks[3] <= ticks[0] + path.round_trip_ticks, "{direction:?}: {ticks:?}");
    }
}

#[test]
fn the_streams_of_a_connection_share_a_budget_and_return_it() {
    for direction in DIRECTIONS {
        let limits = Limits { buffered_bytes_max: MIB / 2, ..Limits::default() };
        let path = Path { bytes_per_tick: MIB, ..LONG_PATH };
        let mut transfer = Transfer::with_limits(direction, path, 0, limits, &ServerMemory::new(usize::MAX));
        for _ in 0..2 {
            transfer.open_streams(10);
            transfer.run(100);
            assert!((MIB / 2..=MIB).contains(&transfer.growth()), "{direction:?}: {}", transfer.growth());

            transfer.close_calls();
            assert_eq!(transfer.growth(), 0);
        }
    }
}

#[test]
fn many_paused_streams_stay_within_the_budget_and_leave_a_part_of_it() {
    let limits = Limits { buffered_bytes_max: 4 * MIB, ..Limits::default() };
    let mut transfer =
        Transfer::with_limits(Direction::Download, LONG_PATH, 0, limits, &ServerMemory::new(usize::MAX));

    for paused in 0..12 {
        let growth = transfer.growth();
        transfer.paused_streams = paused;
        transfer.open_streams(1);
        transfer.run(150);

        assert_eq!(transfer.growth() - growth, (8 * MIB - growth) / 4, "beside {paused} streams");
    }
}

#[test]
fn a_finished_upload_returns_its_growth_while_the_call_continues() {
    let mut transfer = Transfer::new(Direction::Upload, LONG_PATH, 1);
    transfer.run(100);
    assert!(transfer.growth() > 0);

    transfer.pair.client.connection.finish_stream(transfer.streams[0].0, Ok(()));
    transfer.run(200);
    assert_eq!((transfer.growth(), transfer.pair.server.connection.calls_in_flight()), (0, 1));
}

#[test]
fn the_connections_of_a_server_share_a_quarter_of_its_memory() {
    let memory = ServerMemory::new(8 * MIB);
    let [mut first, mut second] =
        [(); 2].map(|()| Transfer::with_limits(Direction::Upload, LONG_PATH, 1, Limits::default(), &memory));
    first.run(200);
    second.run(200);
    assert_eq!((first.growth(), second.growth()), (MIB, MIB / 2));

    drop(first);
    second.run(200);
    assert_eq!(second.growth(), MIB);

    drop(second);
    assert_eq!(memory.streams.window_growth.load(Relaxed), 0);
}

#[test]
fn no_window_grows_while_requests_take_half_of_the_memory() {
    let memory = ServerMemory::new(8 * MIB);
    let mut other = Transfer::connect(Direction::Upload, LONG_PATH, Limits::default(), &memory).pair;
    other.open_call(vec![0; 5 * MIB]);
    other.exchange();

    let mut transfer = Transfer::with_limits(Direction::Upload, LONG_PATH, 1, Limits::default(), &memory);
    transfer.run(200);
    assert_eq!(transfer.growth(), 0);

    drop(other);
    transfer.run(200);
    assert_eq!(transfer.growth(), MIB);
}

/// Opens a download whose client does not read, and writes one item of this size after the window is full.
fn stall_download(pair: &mut ConnectionPair, bytes: usize) -> (StreamId, WriteStatus) {
    let head = CallHead { streaming: true, ..call_head(None) };
    let id = pair.client.connection.open_call(pair.now, &head, &Bytes::new()).unwrap();
    pair.exchange();
    pair.server.drain_outputs();
    pair.server.connection.send_response(id, Ok(ok_response("")), true);

    let filling = Bytes::from(vec![0; Limits::default().stream_window as usize - 100]);
    assert_eq!(
        pair.server.connection.write_items(id, &mut ItemQueue::from_iter([filling])),
        WriteStatus::Done
    );
    pair.client.receive(pair.now, &pair.server.transmit());

    let status = pair.server.connection.write_items(id, &mut ItemQueue::from_iter([vec![0; bytes].into()]));
    pair.exchange();
    (id, status)
}

#[test]
fn waiting_response_streams_of_all_connections_have_a_common_limit() {
    let memory = ServerMemory::new(4 * MIB);
    let limits = Limits { queued_bytes_max: 4 * MIB, ..Limits::default() };
    let [mut first, mut second] =
        [(); 2].map(|()| Transfer::connect(Direction::Download, LONG_PATH, limits, &memory).pair);

    let (large, status) = stall_download(&mut first, 5 * MIB);
    assert_eq!(status, WriteStatus::Blocked, "a single stream can exceed the limit");
    assert_eq!(stall_download(&mut second, 100_000).1, WriteStatus::Blocked, "the connection holds little");

    let (aborted, status) = stall_download(&mut second, MIB);
    assert_eq!(status, WriteStatus::Closed);
    assert!(read_batch(&mut second.client, aborted).is_some(), "the earlier item arrives");
    let ReadStatus::Ended(Err(status)) =
        second.client.connection.read_items(aborted, &mut ItemQueue::default())
    else {
        panic!("the stream continues")
    };
    assert_eq!((status.reason(), status.executed()), (Reason::Overloaded, Executed::Yes));
    assert!(status.message().contains("request_bytes_max"), "{status}");

    first.client.connection.close_call(large);
    first.exchange();
    assert_eq!(stall_download(&mut second, MIB).1, WriteStatus::Blocked);

    drop(second);
    assert_eq!(memory.streams.unsent_items.load(Relaxed), 0);
}

#[test]
fn a_response_stream_that_keeps_moving_holds_no_more_than_its_batch() {
    let memory = ServerMemory::new(usize::MAX);
    let mut transfer = Transfer::with_limits(Direction::Download, LONG_PATH, 1, Limits::default(), &memory);
    transfer.run(100);
    assert!((1..=64 << 10).contains(&memory.streams.unsent_items.load(Relaxed)));

    transfer.close_calls();
    assert_eq!(memory.streams.unsent_items.load(Relaxed), 0);
}

#[test]
fn writers_with_large_items_and_much_credit_take_turns() {
    let limits = Limits { stream_window: 16 << 20, ..Limits::default() };
    let ConnectionPair { now, mut client, .. } = ConnectionPair::with_limits(limits, limits);
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let [large, small] = [(); 2].map(|()| client.connection.open_call(now, &head, &Bytes::new()).unwrap());

    let mut small_items = ItemQueue::from_iter([Bytes::from_static(b"small")]);
    client.connection.write_items(large, &mut ItemQueue::from_iter([vec![0; 8 * MIB].into()]));
    assert_eq!(client.connection.write_items(small, &mut small_items), WriteStatus::Blocked);

    for _ in 0..2 {
        client.connection.poll_transmit_bytes(&mut BytesMut::new());
        for output in client.drain_outputs() {
            let ConnectionOutput::StreamWritable(id) = output else { continue };
            let items = if id == small { &mut small_items } else { &mut ItemQueue::default() };
            client.connection.write_items(id, items);
        }
    }
    assert!(small_items.is_empty());
}
