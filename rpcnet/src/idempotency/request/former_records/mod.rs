//! Reads the records that release 0.1 has stored. [`FormerRecordReader::claim`] wraps the `claim` of the store. Other code of the
//! server uses only the [`BinaryWriter`] of this folder.
//!
//! | part of a record | in release 0.1 | in later releases |
//! |---|---|---|
//! | caller in the id | only the identity of the connection | also the identity from a layer, or the subject of a certificate |
//! | method in the id | its name | its first alias, if it has one |
//! | fingerprint | the number of the client's codec, and the arguments in this codec | the arguments |
//! | response | in the client's codec | JSON with a prefix |
//!
//! The records cannot be migrated, because their ids and fingerprints are hashes. The search starts only if the store reports other
//! arguments or a record with a former id, so other calls need no further query.

mod binary;
mod encodings;
mod json;
mod postcard;

use std::time::Duration;

use bytes::Bytes;

pub(super) use self::binary::{BinaryFormat, BinaryWriter};
use self::encodings::FormerCodec;
use crate::{
    base::MethodId,
    call::Response,
    codec::original_message,
    descriptor::MethodLayout,
    idempotency::{
        interface::{Claim, ClaimResult, IfMissing, RecordState, RecordStore},
        values::{Fingerprint, Fingerprints, HashSecret, RecordId, RequestKey, StoreError, StoredResponse},
    },
    transport::Identity,
};

/// The time between two looks at an old record whose lease has not expired.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The data of a call that is needed to recognize its old record.
#[derive(Debug)]
pub(super) struct FormerRecordReader {
    pub(super) method: &'static MethodLayout,
    pub(super) message: Bytes,
    /// Whether the caller had its present identity. Otherwise it has shared its request ids with other callers.
    pub(super) has_same_identity: bool,
}

/// Returns the other ids that release 0.1 can have given to the record of `key`.
pub(super) fn record_ids(
    secret: HashSecret,
    key: RequestKey<'_>,
    method: &MethodLayout,
    caller: Option<&Identity>,
) -> Vec<RecordId> {
    let aliases = method.descriptor.aliases.iter().map(|path| MethodId::from_name(path));
    std::iter::once(method.descriptor.id)
        .chain(aliases)
        .filter(|method| *method != key.method || caller != key.caller)
        .map(|method| secret.record_id(RequestKey { caller, method, ..key }))
        .collect()
}

impl FormerRecordReader {
    /// Claims a request, unless it has a record in the present or in the old form.
    pub(super) async fn claim(
        &self,
        store: &dyn RecordStore,
        claim: &mut Claim,
    ) -> Result<ClaimResult, StoreError> {
        loop {
            let resolved = match store.claim(claim).await? {
                ClaimResult::Responded(response)
                    if !response.is_json() && self.collides_with_old_arguments() =>
                {
                    return Ok(ClaimResult::ArgumentsMismatch);
                }
                // Boxed, so that the rare cases do not enlarge the future of each call.
                ClaimResult::ArgumentsMismatch => {
                    Box::pin(self.resolve_mismatch(store, claim)).await.map(Some)
                }
                ClaimResult::FormerRecord { record, response } if claim.former_records.contains(&record) => {
                    Box::pin(self.resolve_former_record(store, claim, record, response)).await
                }
                result => return Ok(result),
            };

            if resolved.is_err() {
                // A record exists, so the caller must not conclude that nothing ran.
                claim.handle_record_found();
            }
            if let Some(result) = resolved? {
                return Ok(result);
            }
        }
    }

    /// Returns whether the arguments are also the number of a codec, followed by other arguments in this codec.
    fn collides_with_old_arguments(&self) -> bool {
        let layout = &self.method.arguments;
        let collides = |arguments: &[u8]| {
            let Some((first, rest)) = arguments.split_first() else { return false };
            let codec = FormerCodec::ALL.into_iter().find(|codec| *codec as u8 == *first);
            codec.is_some_and(|codec| codec.to_json(layout, rest).is_some())
        };

        collides(&original_message(&self.message))
            || layout.canonical_message(&self.message).is_some_and(|canonical| collides(&canonical))
    }

    /// Handles a record with the id of the request and another fingerprint.
    async fn resolve_mismatch(
        &self,
        store: &dyn RecordStore,
        claim: &Claim,
    ) -> Result<ClaimResult, StoreError> {
        match self.find(store, claim, claim.record).await? {
            Some((codec, fingerprint, ClaimResult::OutcomeUnknown)) if claim.rerun_on_unknown => {
                let mut rerun = claim.clone();
                rerun.former_fingerprint = Some(fingerprint);
                rerun.if_missing = IfMissing::Refuse;
                Ok(match store.claim(&rerun).await? {
                    // A custom store can ignore the former fingerprint.
                    ClaimResult::ArgumentsMismatch => ClaimResult::OutcomeUnknown,
                    result => self.convert(codec, result),
                })
            }
            Some((codec, _, result)) => Ok(self.convert(codec, result)),
            // Another server can have started the rerun during the search, which replaces the fingerprint.
            None if claim.rerun_on_unknown => read(store, claim, claim.record, claim.fingerprints()).await,
            None => Ok(ClaimResult::ArgumentsMismatch),
        }
    }

    /// Handles a record with a former id. Returns `None`, and removes the id from `claim`, if the record lets the request run.
    async fn resolve_former_record(
        &self,
        store: &dyn RecordStore,
        claim: &mut Claim,
        record: RecordId,
        response: Option<StoredResponse>,
    ) -> Result<Option<ClaimResult>, StoreError> {
        // A record with a response in JSON was written by a later release, for another caller or method.
        if !response.as_ref().is_some_and(StoredResponse::is_json) {
            match self.find(store, claim, record).await? {
                // The store then reports the execution as a rerun.
                Some((.., ClaimResult::OutcomeUnknown)) if claim.rerun_on_unknown => {
                    claim.if_missing = IfMissing::Refuse;
                }
                Some((.., ClaimResult::Responded(_))) if !self.has_same_identity => {
                    return Ok(Some(ClaimResult::ResponseDiscarded));
                }
                Some((codec, _, result)) => return Ok(Some(self.convert(codec, result))),
                None if response.is_some() => return Ok(Some(ClaimResult::ArgumentsMismatch)),
                // The record has other arguments, or is from a later release. In both cases it belongs to another request.
                None => {}
            }
        }

        claim.former_records.retain(|former| *former != record);
        Ok(None)
    }

    /// Returns the state of `record` if it has the old fingerprint of the arguments in one of the codecs.
    async fn find(
        &self,
        store: &dyn RecordStore,
        claim: &Claim,
        record: RecordId,
    ) -> Result<Option<(FormerCodec, Fingerprint, ClaimResult)>, StoreError> {
        let secret = HashSecret::from_store(store.secret());
        // Collected first, so that the encoded arguments are freed before the call waits for the store.
        let fingerprints: Vec<_> = FormerCodec::encodings(&self.method.arguments, &self.message)
            .into_iter()
            .map(|(codec, arguments)| (codec, secret.fingerprint(&[&[codec as u8], &arguments[..]].concat())))
            .collect();

        for (codec, fingerprint) in fingerprints {
            match read(store, claim, record, Fingerprints { message: fingerprint, value: fingerprint })
                .await?
            {
                ClaimResult::ArgumentsMismatch => {}
                // A record of a later release, whose arguments start with the number of the codec.
                ClaimResult::Responded(response) if response.is_json() => {}
                result => return Ok(Some((codec, fingerprint, result))),
            }
        }
        Ok(None)
    }

    /// Converts an old response to JSON. It counts as discarded if the method's present types cannot decode it.
    fn convert(&self, codec: FormerCodec, result: ClaimResult) -> ClaimResult {
        let stored = match result {
            ClaimResult::Responded(stored) if !stored.is_json() => stored,
            result => return result,
        };

        let layout = if stored.is_error() { &self.method.err } else { &self.method.ok };
        let response = stored.to_response();
        match codec.to_json(layout, &response.payload) {
            Some(json) => ClaimResult::Responded(StoredResponse::new(&Response::new(response.kind, json))),
            None => ClaimResult::ResponseDiscarded,
        }
    }
}

/// Reads an existing record, and returns the result that a retry with these fingerprints gets.
async fn read(
    store: &dyn RecordStore,
    claim: &Claim,
    record: RecordId,
    fingerprints: Fingerprints,
) -> Result<ClaimResult, StoreError> {
    let claim = Claim {
        record,
        fingerprint: fingerprints.message,
        value_fingerprint: fingerprints.value,
        former_records: Vec::new(),
        ..*claim
    };

    Ok(match store.read(&claim).await? {
        RecordState::Missing => ClaimResult::MaybeForgotten,
        RecordState::OtherArguments => ClaimResult::ArgumentsMismatch,
        RecordState::Running => ClaimResult::InFlight { retry_after: POLL_INTERVAL },
        RecordState::Responded(response) => ClaimResult::Responded(response),
        RecordState::ResponseDiscarded => ClaimResult::ResponseDiscarded,
        RecordState::OutcomeUnknown => ClaimResult::OutcomeUnknown,
    })
}
