//! Checks that the server can read the client's version of a call.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::{
    handler::{ReceivedRequest, arguments_as_json},
    route::Route,
};
use crate::{
    base::{Executed, Reason, ResumeMark, Sentence, Status},
    call::Context,
    codec::{Codec, CodecError, UnknownFields},
    descriptor::{Idempotency, MethodDescriptor, MethodLayout},
};

/// Selects the codec of the response. Returns an error if the server cannot read the client's version of the call.
#[inline]
pub(crate) fn check_version(route: &Route, request: &mut ReceivedRequest) -> Result<(), Status> {
    let head = request.context.head();
    request.response_codecs.named &= head.accepts_named;
    if head.streaming {
        check_continuation(route, &request.context)?;
    }

    match route.method {
        Some(method) if method.fingerprint == head.fingerprint && route.streaming == head.streaming => Ok(()),
        _ => check_other_version(route, request),
    }
}

fn check_other_version(route: &Route, request: &mut ReceivedRequest) -> Result<(), Status> {
    let head = request.context.head();
    request.response_codecs.bincode = Codec::of_message(&request.payload) == Codec::Bincode;
    let typed = route.method.filter(|_| head.fingerprint != 0);
    let has_other_streams =
        |method: &MethodLayout| (method.fingerprint ^ head.fingerprint) & MethodLayout::STREAM_BITS != 0;
    let lacks_stream =
        !head.items_follow && route.method.is_some_and(|method| method.descriptor.kind.has_request_stream());
    if route.streaming != head.streaming || lacks_stream || typed.is_some_and(has_other_streams) {
        return Err(incompatible_method(route.method, Executed::No, "the streams differ"));
    }
    if typed.is_none() {
        request.payload = crate::base::align_start(std::mem::take(&mut request.payload));

        // An untyped handler gets JSON from a generated client. The payload of other clients has no codec.
        if head.fingerprint != 0 && Codec::of_message(&request.payload) == Codec::Named {
            request.payload = arguments_as_json(&request.payload, &mut request.permits.memory)?;
        }
    }
    if let Some(method) = route.method {
        let result = method.arguments.check_argument_names(&request.payload);
        result.map_err(|error| undecodable_arguments(method, request, &error))?;
    }
    if typed.is_none() {
        return Ok(());
    }

    // Generated clients convert the whole call. A proxy without the types cannot do this.
    let require_names = move |executed, message: &[u8]| match Codec::of_message(message) {
        Codec::Json | Codec::Named => Ok(()),
        Codec::Bincode => {
            Err(incompatible_method(typed, executed, "the types differ, and the call is not in JSON"))
        }
    };
    let check_item = move |item: Bytes| require_names(Executed::Yes, &item).map(|()| item);
    request.items = request.items.take().map(|items| items.try_map(check_item));
    require_names(Executed::No, &request.payload)
}

/// Returns whether the sender can have arguments or fields that this version of the method lacks.
#[inline]
fn may_have_unknown_fields(method: &MethodLayout, request: &ReceivedRequest) -> bool {
    method.fingerprint != request.context.head().fingerprint
        || method.arguments.has_hidden_parts()
        || method.request_item.has_hidden_parts()
}

/// Returns how a handler decodes its arguments, and the items of the client's stream.
///
/// A keyed call has passed [`check_keyed_fields`].
#[inline]
pub(super) fn unknown_fields_in_handler(method: &MethodLayout, request: &ReceivedRequest) -> UnknownFields {
    if method.descriptor.idempotency != Idempotency::Keyed && may_have_unknown_fields(method, request) {
        UnknownFields::Reject
    } else {
        UnknownFields::Ignore
    }
}

/// Returns an error if the method would ignore a value of a keyed call. Its handler decodes the arguments only after the request id is
/// claimed, and after they were compared with a record without this value.
#[inline]
pub(crate) fn check_keyed_fields(
    method: Option<&MethodLayout>,
    request: &ReceivedRequest,
) -> Result<(), Status> {
    let Some(method) = method else { return Ok(()) };
    if Codec::of_message(&request.payload) == Codec::Bincode || !may_have_unknown_fields(method, request) {
        return Ok(());
    }

    let arguments = &method.arguments;
    match catch_unwind(AssertUnwindSafe(|| arguments.check_fields(&request.payload))) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) if error.is_unknown_field() || error.is_temporary() => {
            Err(undecodable_arguments(method, request, &error))
        }
        // The handler reports arguments that cannot be decoded, unless the call gets a recorded response.
        _ if !arguments.can_decode(&request.payload) => Ok(()),
        Ok(Err(error)) => Err(undecodable_arguments(method, request, &error)),
        Err(_) => Err(undecodable_arguments(
            method,
            request,
            &CodecError::new("the check of their fields panicked"),
        )),
    }
}

/// Returns an error if the call continues a stream at a position that this method would ignore or misread.
fn check_continuation(route: &Route, context: &Context) -> Result<(), Status> {
    let Some(mark) = ResumeMark::of(context.metadata()).filter(ResumeMark::is_continuation) else {
        return Ok(());
    };
    if route.method.is_some_and(|method| continues(method.descriptor, &mark)) {
        return Ok(());
    }

    let difference = format!("the method does not resume its stream at `{:.128}`", mark.as_str());
    Err(incompatible_method(route.method, Executed::No, &difference))
}

fn continues(method: &MethodDescriptor, mark: &ResumeMark) -> bool {
    let Some(parameter) = method.resume else { return false };
    let aliases = method.argument_aliases.iter().filter(|(_, present)| *present == parameter);

    let mut names = aliases.map(|(alias, _)| *alias).chain([parameter]);
    names.any(|name| ResumeMark::continuation(name, method.cursor) == *mark)
}

/// Returns the error for a call of another version. The client appends its own version to the message.
pub(super) fn incompatible_method(
    method: Option<&MethodLayout>,
    executed: Executed,
    difference: &str,
) -> Status {
    let version = method.map_or("untyped".to_owned(), ToString::to_string);
    let message = format!("incompatible method: {difference}; the server's version is {version}");
    Status::new(Reason::IncompatibleMethod, executed, message)
}

pub(crate) fn undecodable_arguments(
    method: &MethodLayout,
    request: &ReceivedRequest,
    error: &CodecError,
) -> Status {
    if error.is_temporary() {
        return Status::new(
            Reason::Overloaded,
            Executed::No,
            format!("cannot decode the arguments now: {error}"),
        );
    }

    // Equal fingerprints do not cover the fields inside `tag`, `untagged` and `flatten`.
    let fingerprint = request.context.head().fingerprint;
    if fingerprint != 0 && error.is_unknown_field() {
        return incompatible_method(
            Some(method),
            Executed::No,
            &format!("{error}; {}, so upgrade the end that is older", Sentence::UnknownField),
        );
    }
    if ![0, method.fingerprint].contains(&fingerprint) {
        return incompatible_method(Some(method), Executed::No, &error.to_string());
    }
    let length = request.payload.len();
    if error.is_syntax() {
        let message = format!("cannot decode the arguments of {length} bytes: {error}; correct the syntax");
        return Status::new(Reason::UndecodableArguments, Executed::No, message);
    }

    let arguments = method.descriptor.argument_list();
    let message = if error.is_unknown_field() {
        // Without the length, because a cluster client remembers the workers that have returned the same message.
        let cause = Sentence::UnknownField;
        format!(
            "cannot decode the arguments as {arguments}: {error}; {cause}, so correct the name, or upgrade the server first"
        )
    } else {
        format!(
            "cannot decode the arguments of {length} bytes as {arguments}: {error}; send values of these types"
        )
    };
    Status::new(Reason::UndecodableArguments, Executed::No, message)
}
