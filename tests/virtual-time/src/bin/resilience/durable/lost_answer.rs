//! The one reason for which an order may need an operator: a fault has lost the answer of a step, and an outage has then kept checkout
//! from asking again within the window of the service.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use rpcnet_simulators::orders::{
    durable::events::{Answer, Entry, Event, KeyedStep},
    services::{CHECKOUT, PAYMENT, SHIPPING},
};

use super::plan::MINUTE;

/// The time before and after a call in which a fault can lose its answer, such as a kill before the write of its value.
const NEAR: Duration = Duration::from_millis(100);

/// The part of a window that an outage need not cover: the longest delay between two runs, and the short faults around the outage.
const UNCOVERED_MAX: Duration = MINUTE.saturating_mul(2);

/// The faults of a shop, as the test has injected them.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// The tier and the time of each kill, pause and stop of a store. Only a pause has a duration.
    pub(super) interruptions: Vec<(usize, Range<Duration>)>,
    /// The time of the outage. Each cause can keep a run from reaching a step, or that step from its service.
    pub(super) outage: Range<Duration>,
    /// The tier whose workers are down or broken during the outage.
    pub(super) failing_tier: Option<usize>,
}

/// A step that has stayed unanswered for longer than the window.
#[derive(Debug, Clone, Copy)]
pub(super) struct LostAnswer {
    /// Whether the books of its service have its row.
    pub(super) has_effect: bool,
}

/// One keyed call of a step.
struct Attempt {
    time: Range<Duration>,
    /// `None` if its process has ended before.
    answer: Option<Answer>,
}

/// Proves that such a step keeps an order open, or returns the condition that it lacks.
///
/// `commits` has the times in the books of the services.
pub(super) fn prove(
    entries: &[Entry],
    commits: &BTreeMap<u32, Duration>,
    faults: &Faults,
    window: Duration,
) -> Result<LostAnswer, &'static str> {
    // A run with parallel steps can have several. One of them is enough to keep the order open.
    let proofs =
        Vec::from_iter(refused_steps(entries).map(|step| prove_step(step, entries, commits, faults, window)));
    proofs
        .iter()
        .copied()
        .find(Result::is_ok)
        .or(proofs.first().copied())
        .ok_or("its last run has no refused step")?
}

fn prove_step(
    step: KeyedStep,
    entries: &[Entry],
    commits: &BTreeMap<u32, Duration>,
    faults: &Faults,
    window: Duration,
) -> Result<LostAnswer, &'static str> {
    let attempts = attempts_of(entries, step);

    let refusal = attempts.iter().position(|attempt| attempt.answer == Some(Answer::Refused));
    let (earlier, later) = attempts.split_at(refusal.expect("the last run was refused"));
    let refused_at = later[0].time.end;

    let lost = earlier.iter().find(|attempt| faults.can_have_lost(attempt, step.tier));
    let sent_at = lost.ok_or("no fault has lost an answer of its step")?.time.start;

    // Each commit and each rejection starts the window again.
    let rejections = earlier.iter().filter(|attempt| attempt.answer == Some(Answer::Rejected));
    let traces = rejections.map(|attempt| attempt.time.start).chain(commits.get(&step.id).copied());
    if traces.fold(sent_at, Duration::max) + window > refused_at + NEAR {
        return Err("its step was refused within the window");
    }

    let covered = faults.outage.end.min(refused_at).saturating_sub(faults.outage.start.max(sent_at));
    if covered + UNCOVERED_MAX < window {
        return Err("no outage has kept its step from an answer within the window");
    }
    Ok(LostAnswer { has_effect: commits.contains_key(&step.id) })
}

impl Faults {
    fn can_have_lost(&self, attempt: &Attempt, called_tier: usize) -> bool {
        let was_hit = |tier| {
            let Range { start, end } = attempt.time;
            let is_near = |time: &Range<Duration>| time.start <= end + NEAR && start <= time.end + NEAR;
            self.interruptions.iter().any(|(hit, time)| *hit == tier && is_near(time))
        };

        // During a long outage, checkout has a static list, and tries the workers of both services. But the outage of the other
        // service does not count as the fault that lost an answer.
        let other_tier = if called_tier == PAYMENT { SHIPPING } else { PAYMENT };
        let was_other_hit = self.failing_tier != Some(other_tier) && was_hit(other_tier);

        match attempt.answer {
            None => true,
            Some(Answer::Unknown) => was_hit(CHECKOUT) || was_hit(called_tier) || was_other_hit,
            // Checkout can have failed to store this answer.
            Some(_) => was_hit(CHECKOUT),
        }
    }
}

/// Returns the steps that their services have refused in the last complete run.
fn refused_steps(entries: &[Entry]) -> impl Iterator<Item = KeyedStep> {
    let end = entries.iter().rposition(|entry| entry.event == Event::RunEnded).unwrap_or(0);
    let run = entries[..end].iter().rev().take_while(|entry| entry.event != Event::RunStarted);

    run.filter_map(|entry| match entry.event {
        Event::CallEnded(step, Answer::Refused) => Some(step),
        _ => None,
    })
}

fn attempts_of(entries: &[Entry], step: KeyedStep) -> Vec<Attempt> {
    let starts = entries.iter().enumerate().filter(|(_, entry)| entry.event == Event::CallStarted(step));

    let attempt = |(index, start): (usize, &Entry)| {
        let mut later = entries[index..].iter().filter(|entry| entry.process == start.process);
        let end = later.find_map(|entry| match entry.event {
            Event::CallEnded(ended, answer) if ended == step => Some((entry.at, answer)),
            _ => None,
        });
        Attempt { time: start.at..end.map_or(start.at, |(at, _)| at), answer: end.map(|(_, answer)| answer) }
    };
    starts.map(attempt).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: KeyedStep = KeyedStep { tier: 1, id: 7 };

    /// Judges an order with one run per minute and answer. Payment has a window of 5 min, and is down from minute 0 on.
    fn judge(
        runs: &[(u32, Answer)],
        outage_minutes: u32,
        commit_minute: Option<u32>,
    ) -> Result<(), &'static str> {
        let run = |&(minute, answer): &(u32, Answer)| {
            [Event::RunStarted, Event::CallStarted(STEP), Event::CallEnded(STEP, answer), Event::RunEnded]
                .map(|event| Entry { at: MINUTE * minute, process: 0, order: 1, event })
        };
        let faults = Faults {
            interruptions: vec![(STEP.tier, Duration::ZERO..Duration::ZERO)],
            outage: Duration::ZERO..MINUTE * outage_minutes,
            failing_tier: Some(STEP.tier),
        };
        let commits = BTreeMap::from_iter(commit_minute.map(|minute| (STEP.id, MINUTE * minute)));

        prove(&Vec::from_iter(runs.iter().flat_map(run)), &commits, &faults, 5 * MINUTE).map(drop)
    }

    #[test]
    fn only_a_lost_answer_and_an_outage_beyond_the_window_excuse_an_order() {
        use Answer::{NotExecuted, Refused, Rejected, Response, Unknown};
        assert_eq!(judge(&[(0, Unknown), (10, Refused)], 9, Some(0)), Ok(()));

        assert!(judge(&[(0, Unknown), (10, Unknown)], 9, None).is_err(), "the step is not refused");
        assert!(judge(&[(0, NotExecuted), (10, Refused)], 9, None).is_err(), "the step has not run");
        assert!(judge(&[(0, Response), (10, Refused)], 9, Some(0)).is_err(), "checkout had the answer");
        assert!(judge(&[(1, Unknown), (10, Refused)], 9, None).is_err(), "no fault has hit the call");
        assert!(judge(&[(0, Unknown), (4, Refused)], 4, None).is_err(), "the window has not passed");
        assert!(judge(&[(0, Unknown), (10, Refused)], 9, Some(8)).is_err(), "payment has the record");
        assert!(
            judge(&[(0, Unknown), (8, Rejected), (10, Refused)], 9, None).is_err(),
            "payment has answered"
        );
        assert!(judge(&[(0, Unknown), (10, Refused)], 1, None).is_err(), "checkout has asked too late");
    }

    #[test]
    fn a_worker_of_another_service_can_lose_an_answer_unless_the_outage_is_its_own() {
        let attempt = Attempt { time: Duration::ZERO..MINUTE, answer: Some(Answer::Unknown) };

        for (failing_tier, can_have_lost) in [(SHIPPING, true), (PAYMENT, false)] {
            let interruptions = vec![(PAYMENT, attempt.time.clone())];
            let faults = Faults { interruptions, failing_tier: Some(failing_tier), ..Faults::default() };
            assert_eq!(faults.can_have_lost(&attempt, SHIPPING), can_have_lost);
        }
    }
}
