//! Ranks the workers for an attempt. Only those with the best rank can get it.

use std::collections::BTreeMap;

use crate::base::{Instance, Standing, is_majority};

/// The status of a worker during the selection for one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EndpointStatus {
    pub(crate) instance: Instance,
    /// The standing if the worker had a connection.
    pub(crate) service: Standing,
    /// Kept apart, because some calls ignore a lost connection.
    pub(crate) connection: Standing,
}

impl EndpointStatus {
    pub(crate) fn standing(self) -> Standing {
        self.service.max(self.connection)
    }

    pub(crate) fn is_disconnected(self) -> bool {
        self.connection != Standing::Healthy
    }

    /// Returns whether no other worker can have a better rank for a first attempt.
    pub(crate) fn is_healthy(self) -> bool {
        self.standing() == Standing::Healthy
    }

    /// Returns whether the worker is neither disconnected nor ejected.
    pub(crate) fn is_available(self) -> bool {
        self.standing() < Standing::Ejected
    }

    /// Returns the status for a keyed call, which ignores suspicion and lost connections.
    ///
    /// Neither proves that the process has stopped, and only this process knows the result of an earlier attempt.
    pub(crate) fn for_keyed_call(self) -> Self {
        let from = |lowest, standing| if standing < lowest { Standing::Healthy } else { standing };
        Self {
            service: from(Standing::Ejected, self.service),
            connection: from(Standing::Unreachable, self.connection),
            ..self
        }
    }
}

/// The reasons against a worker, from the strongest to the weakest. The lowest rank is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    lacks_connection: bool,
    ejected: bool,
    attempts: u32,
    suspected: bool,
}

/// The workers that can get a call, as indexes into the list of statuses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EligibleEndpoints {
    pub(crate) indexes: Vec<usize>,
    /// Whether the call has already tried all eligible workers.
    pub(crate) all_tried: bool,
}

/// Returns the workers that can get the first attempt of a call, as indexes into `statuses`.
pub(crate) fn eligible_endpoints(statuses: &[EndpointStatus]) -> Vec<usize> {
    eligible_after_attempts(statuses, &AttemptCounts::default()).indexes
}

/// The number of attempts of a call per worker.
#[derive(Debug, Default)]
pub(crate) struct AttemptCounts {
    /// The worker of the first attempt. It is not in the map, so that a call without retries allocates no memory.
    first: Option<Instance>,
    further: BTreeMap<Instance, u32>,
}

impl AttemptCounts {
    pub(crate) fn add(&mut self, instance: Instance) {
        match self.first {
            None => self.first = Some(instance),
            Some(_) => *self.further.entry(instance).or_default() += 1,
        }
    }

    /// Takes back the last attempt on this worker.
    pub(crate) fn remove(&mut self, instance: Instance) {
        match self.further.get_mut(&instance) {
            Some(count @ 1..) => *count -= 1,
            _ => self.first = self.first.filter(|first| *first != instance),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(crate) fn total(&self) -> u32 {
        u32::from(self.first.is_some()) + self.further.values().sum::<u32>()
    }

    pub(crate) fn get(&self, instance: Instance) -> u32 {
        u32::from(self.first == Some(instance)) + self.further.get(&instance).copied().unwrap_or(0)
    }
}

/// Returns the workers with the best rank for the next attempt of a call. The result is empty only if `statuses` is empty.
///
/// If most workers are disconnected, only those to which connecting failed lack a connection. Such a failure usually has a common
/// cause, and the few remaining workers could not serve all calls. Source: Envoy's panic threshold,
/// <https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/load_balancing/panic_threshold>.
pub(crate) fn eligible_after_attempts(
    statuses: &[EndpointStatus],
    attempts: &AttemptCounts,
) -> EligibleEndpoints {
    let is_panicking =
        is_majority(statuses.iter().filter(|status| status.is_disconnected()).count(), statuses.len());
    let rank = |status: &EndpointStatus| Rank {
        lacks_connection: if is_panicking {
            status.connection == Standing::Unreachable
        } else {
            status.is_disconnected()
        },
        ejected: status.service >= Standing::Ejected,
        attempts: attempts.get(status.instance),
        suspected: status.service > Standing::Healthy,
    };

    let best = statuses.iter().map(rank).min();
    let indexes = (0..statuses.len()).filter(|index| Some(rank(&statuses[*index])) == best).collect();
    EligibleEndpoints { indexes, all_tried: best.is_some_and(|best| best.attempts > 0) }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::base::{Generation, NodeId};

    /// Creates one worker per character: `.` healthy, `s` suspected, `e` disconnected, `b` both, `r`
    /// unreachable, `f` ejected.
    fn parse_statuses(marks: &str) -> Vec<EndpointStatus> {
        let status = |(number, mark)| EndpointStatus {
            instance: instance(number),
            service: match mark {
                's' | 'b' => Standing::Suspect,
                'f' => Standing::Ejected,
                _ => Standing::Healthy,
            },
            connection: match mark {
                'e' | 'b' => Standing::Reconnecting,
                'r' => Standing::Unreachable,
                _ => Standing::Healthy,
            },
        };
        (0..).zip(marks.chars()).map(status).collect()
    }

    fn instance(number: u128) -> Instance {
        Instance { id: NodeId::new(Uuid::from_u128(number)), generation: Generation(1) }
    }

    #[test]
    fn a_keyed_call_avoids_only_unreachable_workers() {
        for (marks, expected) in [("se.b", vec![0, 1, 2, 3]), ("sr.", vec![0, 2]), ("rr", vec![0, 1])] {
            let keyed: Vec<_> =
                parse_statuses(marks).into_iter().map(EndpointStatus::for_keyed_call).collect();
            assert_eq!(eligible_endpoints(&keyed), expected, "statuses {marks:?}");
        }
    }

    #[test]
    fn with_most_workers_disconnected_only_unreachable_workers_are_excluded() {
        let table: [(&str, &[usize]); 8] = [
            ("ee..", &[2, 3]),
            ("eee.", &[0, 1, 2, 3]),
            ("er..", &[2, 3]),
            ("err.", &[0, 3]),
            ("rrr.", &[3]),
            ("rrrr", &[0, 1, 2, 3]),
            ("rrre", &[3]),
            ("eb..b", &[0, 2, 3]),
        ];
        for (marks, expected) in table {
            assert_eq!(eligible_endpoints(&parse_statuses(marks)), expected, "statuses {marks:?}");
        }
    }

    #[test]
    fn ejection_has_priority_over_earlier_attempts_and_these_over_suspicion() {
        let table: [(&str, &[u32], &[usize], bool); 17] = [
            ("f.", &[0, 1], &[1], true),
            ("fs", &[], &[1], false),
            ("fr", &[], &[0], false),
            ("ff", &[], &[0, 1], false),
            ("", &[], &[], false),
            ("...", &[], &[0, 1, 2], false),
            (".e.", &[], &[0, 2], false),
            ("eee", &[], &[0, 1, 2], false),
            ("...", &[1, 0, 0], &[1, 2], false),
            (".e.", &[1, 0, 1], &[0, 2], true),
            ("...", &[2, 1, 2], &[1], true),
            ("s..", &[], &[1, 2], false),
            ("ss.", &[], &[2], false),
            ("ss.", &[0, 0, 1], &[0, 1], false),
            ("s..", &[0, 1, 1], &[0], false),
            ("sb.", &[], &[2], false),
            ("be", &[1, 1], &[1], true),
        ];
        for (marks, counts, indexes, all_tried) in table {
            let mut attempts = AttemptCounts::default();
            for (number, count) in (0..).zip(counts) {
                (0..*count).for_each(|_| attempts.add(instance(number)));
            }
            let expected = EligibleEndpoints { indexes: indexes.to_vec(), all_tried };
            assert_eq!(
                eligible_after_attempts(&parse_statuses(marks), &attempts),
                expected,
                "statuses {marks:?}, attempts {attempts:?}"
            );
        }
    }
}
