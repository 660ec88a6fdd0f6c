//! The answers of `Context::patched` that are not stored yet. Pure.
//!
//! A patch is *early* if the handler asks it before it has reached all begun steps. The request is then usually one of the old code. But
//! code with only the new path can have begun it too, as after a deployment without the patch. So if the old path does not fit the begun
//! steps, the handler is called again with the other answers. It starts no new step until one path fits.

use std::collections::BTreeMap;

/// The number of early patches whose answers are tried in all combinations. Each combination that does not fit waits for its missing steps.
const TRIED_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Patches {
    /// The answers that no new step has followed yet. Other code can still take the request over until then.
    pub(super) answers: BTreeMap<String, bool>,
    /// Bit n has the answer to the n-th early patch.
    combination: u32,
    early_count: u32,
    /// The greatest `early_count` of the earlier combinations.
    early_count_max: u32,
    /// The early patches since the last step, with their answers.
    before_next_step: Vec<(String, bool)>,
    /// The step that has directly followed each early patch on its old path.
    old_steps: BTreeMap<String, String>,
    lacks_evidence: bool,
}

impl Patches {
    pub(super) fn answer(&mut self, name: String, is_early: bool) -> bool {
        if let Some(answer) = self.answers.get(&name) {
            return *answer;
        }

        let answer =
            !is_early || self.early_count < TRIED_MAX && self.combination & (1 << self.early_count) != 0;
        if is_early {
            self.early_count += 1;
            self.before_next_step.push((name.clone(), answer));
        }
        self.answers.insert(name, answer);
        answer
    }

    /// Notes the next step of the handler. Returns whether the answers so far may count.
    ///
    /// Suppose that the old path has missed a begun step only because a query has failed. The new path would then fit too, and an old
    /// request would take it. So an early patch may be true only if its two paths lead directly to different steps.
    pub(super) fn handle_step(&mut self, step: &str) -> bool {
        for (patch, answer) in self.before_next_step.drain(..) {
            if answer {
                self.lacks_evidence |= self.old_steps.get(&patch).is_none_or(|old_step| old_step == step);
            } else {
                self.old_steps.insert(patch, step.to_owned());
            }
        }
        !self.lacks_evidence
    }

    /// Notes that the handler waits. With two branches that wait, either one can reach the next step.
    pub(super) fn handle_pause(&mut self) {
        self.lacks_evidence |= self.before_next_step.drain(..).any(|(_, answer)| answer);
    }

    pub(super) fn has_early(&self) -> bool {
        self.early_count > 0
    }

    /// Returns `None` if each combination was tried.
    pub(super) fn next_combination(&self) -> Option<Self> {
        let early_count_max = self.early_count_max.max(self.early_count).min(TRIED_MAX);
        let combination = self.combination + 1;

        (combination < 1 << early_count_max).then(|| Self {
            combination,
            early_count_max,
            old_steps: self.old_steps.clone(),
            ..Self::default()
        })
    }
}
