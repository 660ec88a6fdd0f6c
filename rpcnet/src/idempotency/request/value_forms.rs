//! Finds the stored records whose value fingerprints are hashes of other forms of the arguments: those of releases up to 0.2.4, and those
//! of steps up to 0.2.5.

use bytes::Bytes;

use super::former_records::{BinaryFormat, BinaryWriter};
use crate::{
    codec::{Layout, original_message},
    idempotency::{interface::Claim, values::Fingerprint},
};

/// Gives a claim one value fingerprint after the other, while its record has other arguments.
#[derive(Debug)]
pub(super) struct ValueForms {
    layout: &'static Layout,
    message: Bytes,
    /// Starts with the claim's own fingerprint. It is empty until the first mismatch, so that other calls compute no further form.
    fingerprints: Vec<Fingerprint>,
}

impl ValueForms {
    pub(super) fn new(layout: &'static Layout, message: Bytes) -> Self {
        Self { layout, message, fingerprints: Vec::new() }
    }

    /// Puts the next fingerprint into `claim`. Returns false if it has had all.
    pub(super) fn advance(&mut self, claim: &mut Claim) -> bool {
        if self.fingerprints.is_empty() {
            self.fingerprints.push(claim.value_fingerprint);
            let portable = if claim.is_step { self.layout.portable_message(&self.message) } else { None };

            for form in portable.into_iter().chain(earlier_forms(self.layout, &self.message)) {
                let fingerprint = claim.secret.fingerprint(&form);
                if !self.fingerprints.contains(&fingerprint) {
                    self.fingerprints.push(fingerprint);
                }
            }
        }

        let mut remaining = self.fingerprints.iter().skip_while(|tried| **tried != claim.value_fingerprint);
        let Some(next) = remaining.nth(1) else { return false };

        claim.value_fingerprint = *next;
        // A record exists, so after an error of the store the caller must not conclude that nothing ran.
        claim.handle_record_found();
        true
    }

    /// Gives `claim` its own fingerprint again.
    pub(super) fn rewind(&self, claim: &mut Claim) {
        if let Some(own) = self.fingerprints.first() {
            claim.value_fingerprint = *own;
        }
    }
}

/// Returns the forms that an earlier release has hashed: with the same types, and with types that lack each `Option`.
fn earlier_forms(layout: &Layout, message: &[u8]) -> Vec<Vec<u8>> {
    let canonical =
        layout.canonical_message(message).unwrap_or_else(|| original_message(message).into_owned());
    std::iter::once(canonical).chain(bincode_without_options(layout, message)).collect()
}

/// Returns `None` if the bytes can stand for other arguments: bincode does not show which `Option` is left out.
fn bincode_without_options(layout: &Layout, message: &[u8]) -> Option<Vec<u8>> {
    let mut writer = BinaryWriter::new(BinaryFormat::Bincode);
    layout.write_portable(message, &mut writer)?;

    let is_ambiguous = writer.has_option || layout.can_decode(&writer.bytes);
    (!is_ambiguous).then_some(writer.bytes)
}
