//! Checks that the arguments of `#[rpc(…)]` are compatible with each other and with the signature.

use syn::{Path, Type};

use crate::{
    ast::{Method, MethodSyntax, ParameterRole, ungrouped},
    diagnostics::Errors,
};

pub(super) fn check(method: &mut Method, errors: &mut Errors) {
    check_idempotency(method, errors);
    check_keyed_streams(method, errors);
    check_on_unknown(method, errors);
    check_durable(method, errors);
    check_undo(method, errors);
    check_blocking(method, errors);
    check_hedge(method, errors);
    check_no_backup(method, errors);
    check_resume(method, errors);
    check_route(method, errors);
}

/// `read`, `idempotent` and keyed exclude each other: each defines another behaviour of retries.
fn check_idempotency(method: &Method, errors: &mut Errors) {
    let options = &method.options;
    if let (Some(_), Some(idempotent)) = (&options.read, &options.idempotent) {
        errors.report(idempotent, "`read` already implies `idempotent`: remove `idempotent`");
    }
    for (name, argument) in [("read", &options.read), ("idempotent", &options.idempotent)] {
        if let Some(argument) = argument {
            report_keyed_conflict(name, argument, method, errors);
        }
    }
}

fn report_keyed_conflict(name: &str, argument: &Path, method: &Method, errors: &mut Errors) {
    let keyed_by = match (&method.options.keyed, method.parameter(ParameterRole::RequestId)) {
        (Some(_), _) => "`keyed`",
        (None, Some(_)) => "the parameter `request_id`",
        (None, None) => return,
    };
    errors.report(
        argument,
        format_args!(
            "`{name}` conflicts with {keyed_by}: the first lets a retry run the method again, the second prevents that; \
             remove one of them"
        ),
    );
}

/// The server keeps the response of a keyed call for retries and compares their arguments. It can do neither with a stream.
fn check_keyed_streams(method: &mut Method, errors: &mut Errors) {
    const MESSAGE: &str = "a keyed method cannot have streams: the server compares the arguments of retries and stores the \
                           response for them; use values such as `Vec<T>`, or a method that is not keyed";
    if !method.is_keyed() || !method.is_streaming() {
        return;
    }
    method.valid = false;
    if let Some((parameter, _)) = method.request_stream() {
        errors.report(&parameter.ty, MESSAGE);
    }
    if method.response_stream().is_some() {
        errors.report(&method.return_type, MESSAGE);
    }
}

fn check_on_unknown(method: &Method, errors: &mut Errors) {
    if let Some(on_unknown) = &method.options.on_unknown
        && !method.is_keyed()
    {
        let message = "`on_unknown` requires a keyed method: add `keyed` or the parameter `request_id: Uuid`, or write \
                       `idempotent` instead if the method can safely run twice";
        errors.report(on_unknown, message);
    }
}

/// Any worker continues a durable request, and its caller needs the id to get the result.
fn check_durable(method: &Method, errors: &mut Errors) {
    let Some(durable) = &method.options.durable else { return };

    if method.parameter(ParameterRole::RequestId).is_none() {
        let message = "`durable` requires the parameter `request_id: Uuid`, with which a caller gets the result later: add it";
        errors.report(durable, message);
    }
    if let Some(route) = &method.options.route {
        errors.report(
            route,
            "a durable method cannot have a `route`: any worker continues its requests; remove `route`",
        );
    }
    if let Some(blocking) = &method.options.blocking {
        let message = "a durable method cannot be `blocking`: its steps are asynchronous; remove `blocking`, and call \
                       `spawn_blocking` in a step";
        errors.report(blocking, message);
    }
}

fn check_undo(method: &Method, errors: &mut Errors) {
    let Some(undo) = &method.options.undo else { return };

    if method.options.durable.is_none() {
        errors.report(
            undo,
            "`undo` requires `durable`, because it reads the stored steps: add `durable`, or remove `undo`",
        );
    } else if method.parameter(ParameterRole::Context).is_none() {
        errors.report(undo, "`undo` requires the parameter `ctx: Context`, with which it reads the steps of the method: add it");
    }
}

fn check_blocking(method: &Method, errors: &mut Errors) {
    let Some(blocking) = &method.options.blocking else { return };
    if method.syntax != MethodSyntax::Synchronous {
        let message =
            "a `blocking` method cannot be asynchronous: write `fn` without `async`, or remove `blocking`";
        errors.report(blocking, message);
    }
    if method.is_streaming() {
        errors.report(
            blocking,
            "a `blocking` method cannot have streams: they are asynchronous; remove `blocking`",
        );
    }
}

/// A hedged call can run on two workers.
fn check_hedge(method: &Method, errors: &mut Errors) {
    let Some(hedge) = &method.options.hedge else { return };
    if method.is_keyed() {
        let message = "a keyed method cannot be hedged: each worker has its own record of request ids, so that two workers \
                       would both run the call; remove `hedge`";
        errors.report(hedge, message);
    } else if method.options.read.is_none() && method.options.idempotent.is_none() {
        let message = "`hedge` requires `read` or `idempotent`, because a hedged call can run twice: add one of them if that is \
                       safe, or remove `hedge`";
        errors.report(hedge, message);
    } else if method.is_streaming() {
        errors.report(
            hedge,
            "a method with streams cannot be hedged: a stream uses one worker; remove `hedge`",
        );
    }
}

fn check_no_backup(method: &Method, errors: &mut Errors) {
    if let Some(no_backup) = &method.options.no_backup
        && method.options.read.is_none()
        && method.options.idempotent.is_none()
    {
        let message = "`no_backup` requires `read` or `idempotent`, because other methods get no backup attempts: remove `no_backup`";
        errors.report(no_backup, message);
    }
}

/// A resumed stream is a second call, whose arguments contain the position. Removes an invalid `resume`.
fn check_resume(method: &mut Method, errors: &mut Errors) {
    let Some(resume) = &method.options.resume else {
        if let Some(cursor) = &method.options.cursor {
            errors.report(
                cursor,
                "`cursor` requires `resume`: add `resume = \"…\"` with the parameter that gets the cursor",
            );
        }
        return;
    };

    let message = if method.response_stream().is_none() {
        "`resume` requires a method that returns a stream: return `Result<Streaming<T>, E>`, or remove `resume`".to_owned()
    } else if method.request_stream().is_some() {
        "a method that takes a stream cannot be resumed: the client does not keep the items that it has sent; use a `Vec<T>`, or \
         remove `resume`"
            .to_owned()
    } else if method.options.read.is_none() && method.options.idempotent.is_none() {
        "`resume` requires `read` or `idempotent`, because the method runs again: add one of them if that is safe, or remove `resume`"
            .to_owned()
    } else if method.resume_argument().is_none() {
        let name = resume.value();
        format!(
            "the method has no argument `{name}`: add `{name}: Option<T>` for the last item of the stream, or `{name}: Vec<T>` \
             for all items"
        )
    } else {
        return;
    };

    errors.report(resume, message);
    method.options.resume = None;
}

fn check_route(method: &Method, errors: &mut Errors) {
    let Some(route) = &method.options.route else { return };
    if let Some(hedge) = &method.options.hedge {
        errors
            .report(hedge, "a method with `route` cannot be hedged: its key has one worker; remove `hedge`");
    }

    let name = route.value();
    let message = match method.argument(&name) {
        Some(argument) if may_be_key(&argument.ty) => return,
        Some(_) => format!(
            "`{name}` cannot select a worker: use a string, an integer, a `Uuid`, or a newtype of these"
        ),
        None => format!(
            "`route` needs an argument `{name}` that is neither a stream nor the request id: add it, or name another one"
        ),
    };
    errors.report(route, message);
}

/// Any other name can be that of a newtype, which the client checks in each call.
fn may_be_key(ty: &Type) -> bool {
    const OTHER_TYPES: [&str; 8] = ["Option", "Vec", "HashMap", "BTreeMap", "Bytes", "bool", "f32", "f64"];

    match ungrouped(ty) {
        Type::Path(ty) => {
            ty.path.segments.last().is_none_or(|last| OTHER_TYPES.iter().all(|name| last.ident != name))
        }
        other => !matches!(other, Type::Tuple(_) | Type::Array(_)),
    }
}
