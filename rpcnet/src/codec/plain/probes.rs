//! Finds the effect of a [`Probe`] on a message that was decoded. Uses an [abridged](Abridged) message if the same code reads the node there.

use super::{
    Result,
    lexer::{Mark, POISON, Probe},
    passes::{Pass, Passes},
};
use crate::codec::{
    check::{
        abridged::Abridged,
        decoded::Decoded,
        received::{Kind, Received},
    },
    model::failures::{Failure, Failures},
};

/// The differences between the passes with and without a probe.
pub(super) struct Effect {
    /// Whether the types accept the change. Another number of failures shows that an `untagged` enum has changed its variant.
    pub(super) is_accepted: bool,
    /// Whether the pass has failed, or its value has another structure.
    pub(super) changes_value: bool,
    pub(super) changes_failures: bool,
    pub(super) is_unknown_variant: bool,
    /// The field that the probe has repeated, if an error names it.
    pub(super) duplicate: Option<&'static str>,
}

pub(super) struct Probes<'r, 'p> {
    pub(super) passes: &'r mut Passes<'p>,
    pass: &'r Pass,
    received: &'r Received<'r>,
    decoded: &'r Decoded,
    /// The last abridged message, with its failures and its value.
    last: Option<(Abridged, Failures, Decoded)>,
    /// False after the types have rejected an abridged message.
    can_abridge: bool,
}

impl<'r, 'p> Probes<'r, 'p> {
    /// `decoded` is the value of `pass`.
    pub(super) fn new(
        passes: &'r mut Passes<'p>,
        pass: &'r Pass,
        received: &'r Received<'r>,
        decoded: &'r Decoded,
    ) -> Self {
        Self { passes, pass, received, decoded, last: None, can_abridge: true }
    }

    /// `object` is the part of the object around the node, if the value has one.
    pub(super) fn run(&mut self, probe: Probe, node: usize, object: Option<usize>) -> Result<Effect> {
        let place = self.received.nodes[node].place();
        let is_abridged = self.abridge(node, object)?;

        let (pass, failures, decoded) = match self.last.as_ref().filter(|_| is_abridged) {
            Some((abridged, failures, decoded)) => {
                (self.passes.probe_abridged(abridged, probe, Some(place))?, failures, decoded)
            }
            None => (self.passes.probe(probe, [place])?, &self.pass.failures, self.decoded),
        };

        let has_failed = pass.error.is_some();
        Ok(Effect {
            is_accepted: !has_failed && pass.failures.count == failures.count,
            changes_value: has_failed
                || Decoded::of(self.passes.target.value(true)).structure() != decoded.structure(),
            changes_failures: pass.failures.digest != failures.digest,
            is_unknown_variant: has_failed && pass.failures.has_unknown_variant(),
            duplicate: pass.failures.recent.iter().find_map(|failure| match failure {
                Failure::Duplicate(field) if !failures.recent.contains(failure) => Some(*field),
                _ => None,
            }),
        })
    }

    /// Sets `last` to a shorter message with this node. Returns false if there is none in which the same code reads it.
    ///
    /// A cut can change the variant of an enum only if serde has discarded an error, and only inside a buffer. The type and the names
    /// of `object` then show the variant.
    fn abridge(&mut self, node: usize, object: Option<usize>) -> Result<bool> {
        let (nodes, has_failures) = (&self.received.nodes, self.pass.failures.count > 0);
        let is_typed = |node: usize| {
            nodes[node].kind != Kind::Object && self.pass.observed.mark(nodes[node].place()) != Mark::Hidden
        };
        let may_cut = |node| !has_failures || object.is_some() || is_typed(node);

        let abridged = self.can_abridge.then(|| Abridged::around(self.received, node, &may_cut));
        let Some(abridged) = abridged.flatten() else { return Ok(false) };

        if self.last.as_ref().is_none_or(|(last, ..)| *last != abridged) {
            let pass = self.passes.probe_abridged(&abridged, POISON, None)?;
            self.can_abridge = pass.error.is_none() && (has_failures || pass.failures.count == 0);
            self.last = self
                .can_abridge
                .then(|| (abridged, pass.failures, Decoded::of(self.passes.target.value(true))));
        }

        let is_same = |abridged| {
            object
                .filter(|_| has_failures)
                .is_none_or(|object| self.decoded.has_same_object(abridged, object))
        };
        Ok(self.last.as_ref().is_some_and(|(.., abridged)| is_same(abridged)))
    }
}
