//! Visits each state that two clients, three old workers and one request id can reach, with at most one lost request or response.
//!
//! A real server computes the steps of the workers, and [`Turn`] the decisions of the clients. This file models what lies between two
//! turns, which `orders` tests with whole clients. Only the order of turn numbers matters, so the number of states is finite.

use std::collections::HashMap;

use rpcnet::{
    Codec, Request,
    workspace::{FailureKind, HandoverNote},
};

use super::*;
use crate::{
    dispatch::turn::{Reply, Turn, TurnEnd, name_of},
    registry::Snapshot,
};

/// A set of workers. The request id ranks them by their index.
type Workers = [bool; 3];

fn members(set: Workers) -> impl Iterator<Item = usize> {
    (0..3).filter(move |worker| set[*worker])
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct WorkerState {
    /// 0 without a note.
    turn: u8,
    targets: Workers,
    has_record: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    /// The queries to these workers are on their way.
    Asking(Workers),
    Sending(usize),
    /// The response of this worker has arrived.
    Done(usize),
}

/// The replies that a client has received in its turn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Knowledge {
    target: usize,
    has_conflict: bool,
    /// The workers that have replied to an attempt with a note.
    noted: Workers,
    /// The turn of a reply is 1 if it is that of the client, and 2 otherwise.
    replies: [Option<WorkerState>; 3],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Client {
    turn: u8,
    stage: Stage,
    knowledge: Knowledge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    workers: [WorkerState; 3],
    clients: [Client; 2],
    has_fault: bool,
}

impl State {
    /// Renumbers the turns as 2, 4, 6 and so on. A new turn can then take any place with an odd number.
    fn normalized(mut self) -> Self {
        let [a, b, c] = &mut self.workers;
        let [d, e] = &mut self.clients;
        let turns = [&mut a.turn, &mut b.turn, &mut c.turn, &mut d.turn, &mut e.turn];

        let used = turns.iter().fold(1_u32, |used, turn| used | 1 << **turn);
        for turn in turns {
            *turn = 2 * (used & ((1 << *turn) - 1)).count_ones() as u8;
        }
        self
    }

    /// Adds the states in which a client has a new turn. Its number is random, and can be earlier than any other.
    fn with_new_turn(mut self, client: usize, states: &mut Vec<Self>) {
        self.clients[client].turn = 0;
        self = self.normalized();

        let latest =
            self.workers.iter().map(|worker| worker.turn).fold(self.clients[1 - client].turn, u8::max);
        for turn in (1..=latest + 1).step_by(2) {
            self.clients[client].turn = turn;
            states.push(self.normalized());
        }
    }
}

/// A turn, and the target of its query. Without a target, the message is the call.
type Message = (u8, Option<usize>);

#[derive(Debug, Clone, Copy)]
enum Decision {
    Continue(Stage),
    Found(usize),
    Restart,
}

/// Runs the real code once for each different input.
struct Machines {
    cluster: Cluster,
    channel: Channel,
    snapshot: Arc<Snapshot>,
    steps: HashMap<(WorkerState, Message), WorkerState>,
    decisions: HashMap<Knowledge, Decision>,
}

impl Machines {
    fn name(&self, worker: usize) -> u64 {
        name_of(self.snapshot.workers[worker].id)
    }

    /// Returns the note, or `None` for a response.
    async fn send(&self, id: Uuid, (turn, target): Message) -> Option<HandoverNote> {
        let query = |target| HandoverStep::Query { target: self.name(target), is_note_optional: false };
        let step = target.map_or(HandoverStep::Run { has_searched: false }, query);
        let mut request =
            Request::untyped("Payments/pay", [Codec::JSON_PREFIX, b"[0]"].concat(), CallOptions::new());
        request.request_id = Some(id);

        let failure =
            self.channel.invoke_attempt(request, Handover { turn: turn.into(), step }.into()).await.err()?;
        let FailureKind::Note(note) = failure.kind else { panic!("{failure:?}") };
        Some(note)
    }

    /// Brings a new request id of the server into this state, and returns its state after the message.
    async fn step(&mut self, before: WorkerState, message: Message) -> WorkerState {
        if let Some(after) = self.steps.get(&(before, message)) {
            return *after;
        }

        let id = Uuid::from_u128(self.steps.len() as u128 + 1);
        self.cluster.bank.ledger.lock().clear();
        if before.has_record {
            self.send(id, (1, None)).await;
        }
        for target in members(before.targets) {
            self.send(id, (before.turn, Some(target))).await;
        }

        let reply = self.send(id, message).await;
        let note = self.send(id, (0, Some(0))).await.unwrap();
        let has_run = before.has_record || reply.is_none();
        assert_eq!(
            self.cluster.bank.ledger.lock().len(),
            usize::from(has_run),
            "a note means that nothing has run"
        );
        assert_eq!(reply.as_ref(), Some(&note).filter(|_| message.1.is_some() || !note.has_record));

        let targets = [0, 1, 2].map(|worker| note.targets.contains(&self.name(worker)));
        let after = WorkerState { turn: note.turn as u8, targets, has_record: note.has_record };
        self.steps.insert((before, message), after);
        after
    }

    /// Returns what a client does after all its queries have a reply.
    fn decide(&mut self, knowledge: Knowledge) -> Decision {
        let known = self.decisions.get(&knowledge).copied();
        known.unwrap_or_else(|| {
            let decision = self.replay_turn(knowledge);
            self.decisions.insert(knowledge, decision);
            decision
        })
    }

    fn replay_turn(&self, Knowledge { target, has_conflict, noted, replies }: Knowledge) -> Decision {
        let workers = &self.snapshot.workers;
        let records = self.channel.server_records().unwrap();
        let named = members(noted).map(|worker| self.name(worker)).collect();
        let mut turn =
            Turn::new(records.received_at, 1, workers[target].endpoint(), records, named, !has_conflict);
        turn.preceding.extend(workers[..target].iter().map(|worker| worker.id));

        let mut end = None;
        for (index, reply) in replies.into_iter().enumerate() {
            let Some(WorkerState { turn: number, targets, has_record }) = reply else { continue };
            let targets = members(targets).map(|worker| self.name(worker)).collect();
            let note = HandoverNote { turn: number.into(), has_record, was_missed: false, targets };

            turn.start_query(workers[index].id);
            match turn.handle_reply(
                Arc::clone(workers[index].endpoint()),
                Reply::Note(note),
                false,
                &self.snapshot,
            ) {
                Some(TurnEnd::Found(_)) => return Decision::Found(index),
                other => end = end.or(other),
            }
        }

        let preceding = [0, 1, 2].map(|worker| worker < target && !turn.has_asked(workers[worker].id));
        let named = [0, 1, 2].map(|worker| turn.open_names().any(|name| *name == self.name(worker)));
        if let Some(due) = [preceding, named].into_iter().find(|due| end.is_none() && due.contains(&true)) {
            return Decision::Continue(Stage::Asking(due));
        }

        match end.unwrap_or_else(|| turn.end(&self.snapshot, false)) {
            TurnEnd::Released { .. } => Decision::Continue(Stage::Sending(target)),
            TurnEnd::Lost(_) => Decision::Restart,
            _ => panic!("the call fails after {replies:?}"),
        }
    }

    fn start_turn(&mut self, knowledge: Knowledge) -> Client {
        let knowledge = Knowledge { replies: [None; 3], ..knowledge };
        let Decision::Continue(stage) = self.decide(knowledge) else {
            panic!("a turn starts with a message")
        };
        Client { turn: 0, stage, knowledge }
    }

    /// Adds the states after the message of a client to this worker has arrived or was lost.
    async fn deliver(&mut self, before: State, index: usize, worker: usize, states: &mut Vec<State>) {
        let Client { turn, stage, knowledge } = before.clients[index];
        let is_query = matches!(stage, Stage::Asking(_));

        let mut after = before;
        after.workers[worker] =
            self.step(before.workers[worker], (turn, is_query.then_some(knowledge.target))).await;
        self.handle_reply(after, index, worker, states);

        for mut state in [before, after].into_iter().filter(|state| !state.has_fault) {
            state.has_fault = true;
            // A call that may have run stays with its worker.
            if is_query {
                state.clients[index] =
                    self.start_turn(Knowledge { has_conflict: knowledge.noted.contains(&true), ..knowledge });
            }
            state.with_new_turn(index, states);
        }
    }

    fn handle_reply(&mut self, mut state: State, index: usize, worker: usize, states: &mut Vec<State>) {
        let (client, reply) = (&mut state.clients[index], state.workers[worker]);
        let decision = match client.stage {
            Stage::Asking(mut due) => {
                due[worker] = false;
                client.knowledge.replies[worker] =
                    Some(WorkerState { turn: 1 + u8::from(reply.turn != client.turn), ..reply });
                if due.contains(&true) {
                    Decision::Continue(Stage::Asking(due))
                } else {
                    self.decide(client.knowledge)
                }
            }
            _ if reply.has_record => Decision::Continue(Stage::Done(worker)),
            _ => {
                client.knowledge.noted[worker] = true;
                Decision::Restart
            }
        };

        // A client forgets what no later step reads, so that more states are equal.
        let knowledge = Knowledge { replies: [None; 3], has_conflict: true, ..client.knowledge };
        *client = match decision {
            Decision::Continue(stage @ Stage::Asking(_)) => Client { stage, ..*client },
            Decision::Continue(stage @ Stage::Sending(_)) => Client { stage, knowledge, ..*client },
            Decision::Continue(stage) => Client { turn: 0, stage, knowledge: Knowledge::default() },
            Decision::Found(owner) => Client { turn: 0, stage: Stage::Sending(owner), knowledge },
            Decision::Restart => self.start_turn(knowledge),
        };
        match decision {
            Decision::Continue(_) => states.push(state.normalized()),
            _ => state.with_new_turn(index, states),
        }
    }

    /// Returns each state that clients with any two targets can reach, with the states before it.
    async fn explore(&mut self) -> HashMap<State, Vec<State>> {
        let mut open = Vec::new();
        for targets in [[0, 0], [0, 1], [0, 2], [1, 1], [1, 2], [2, 2]] {
            let clients = targets.map(|target| Client {
                turn: 2,
                ..self.start_turn(Knowledge { target, ..Knowledge::default() })
            });
            State { workers: Default::default(), clients, has_fault: false }.with_new_turn(0, &mut open);
        }

        let mut sources: HashMap<_, _> = open.iter().map(|state| (*state, Vec::new())).collect();
        while let Some(state) = open.pop() {
            let mut next = Vec::new();
            for (index, client) in state.clients.iter().enumerate() {
                let due = match client.stage {
                    Stage::Asking(due) => due,
                    stage => [0, 1, 2].map(|worker| stage == Stage::Sending(worker)),
                };
                for worker in members(due) {
                    self.deliver(state, index, worker, &mut next).await;
                }
            }

            for next in next {
                let visit = || {
                    open.push(next);
                    Vec::new()
                };
                sources.entry(next).or_insert_with(visit).push(state);
            }
        }
        sources
    }
}

#[tokio::test(start_paused = true)]
async fn no_state_has_two_runs_and_each_can_end_with_the_result_for_both_clients() {
    let cluster = Cluster::with_old_workers(1..2).await;
    let host = || cluster.network.host(worker_ip(201));
    let channel =
        Channel::builder(SocketAddr::new(worker_ip(1), 80)).transport(host()).connect().await.unwrap();

    let (source, membership) = TestSource::new();
    (1..4).for_each(|number| membership.send(ClusterEvent::NodeJoined(node(number, 1))));
    let registry = WorkerRegistry::from_source(source, Arc::new(host()), LoadBalancing::default());
    let_tasks_run().await;

    let snapshot = registry.snapshot();
    let mut machines =
        Machines { cluster, channel, snapshot, steps: HashMap::new(), decisions: HashMap::new() };
    let mut states = machines.explore().await;
    println!("{} states", states.len());

    let runs = |state: &State| state.workers.iter().filter(|worker| worker.has_record).count();
    assert_eq!(states.keys().find(|state| runs(state) > 1), None);

    let has_ended = |state: &State| state.clients.iter().all(|client| matches!(client.stage, Stage::Done(_)));
    let mut can_end = Vec::from_iter(states.keys().copied().filter(has_ended));
    while let Some(state) = can_end.pop() {
        can_end.extend(states.remove(&state).unwrap_or_default());
    }
    assert_eq!(states.keys().next(), None, "no order lets both calls end");
}
