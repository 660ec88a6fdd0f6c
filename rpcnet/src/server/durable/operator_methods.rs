//! The two methods through which operators reach a server, and their rights.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock, Weak},
};

use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Semaphore;

use super::{
    operator::{Operator, Turn},
    state::DurableCalls,
};
use crate::{
    base::{Executed, MethodId, Reason, ResponseKind, Status, task},
    call::{Context, Response},
    client::requests::{CHANGE_METHOD, OPERATOR_METADATA, READ_METHOD, Read},
    codec::Codec,
    server::{
        bind_error::DuplicateMethod,
        keyed::draining_error,
        routing::{
            access::AccessRules,
            handler::{Handler, HandlerFuture, ReceivedRequest},
            router::Router,
        },
    },
    transport::Identity,
};

/// The number of calls of each method that use the store at once. A list reads many rows, and must leave connections to the requests.
const CONCURRENT_CALLS_MAX: usize = 1;

/// The maximum size of the arguments of these methods. Their names become a query.
const ARGUMENT_BYTES_MAX: usize = 64 << 10;

/// The link from the methods, which access rules name before the server serves, to the state that it has afterwards.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperatorMethods(Arc<OnceLock<Served>>);

#[derive(Debug)]
struct Served {
    calls: Weak<DurableCalls>,
    rules: AccessRules,
    services: Arc<BTreeSet<String>>,
    undoable: Arc<BTreeSet<u64>>,
}

struct OperatorHandler {
    methods: OperatorMethods,
    changes: bool,
    room: Arc<Semaphore>,
}

impl OperatorMethods {
    /// Adds both methods, unless the router has them.
    pub(crate) fn add_to(&self, router: &mut Router) -> Result<(), DuplicateMethod> {
        for (name, changes) in [(READ_METHOD, false), (CHANGE_METHOD, true)] {
            if router.find(MethodId::from_name(name)).is_none() {
                let room = Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX));
                router
                    .add_untyped(name, Arc::new(OperatorHandler { methods: self.clone(), changes, room }))?;
            }
        }
        Ok(())
    }

    pub(crate) fn start(&self, calls: &Arc<DurableCalls>, router: &Router) {
        let undoable =
            router.durable_routes().filter(|route| route.method.is_some_and(|method| method.descriptor.undo));

        self.0.get_or_init(|| Served {
            undoable: Arc::new(undoable.map(|route| route.id.to_bits()).collect()),
            calls: Arc::downgrade(calls),
            rules: router.access_rules().clone(),
            services: Arc::new(router.service_names()),
        });
    }
}

impl OperatorHandler {
    fn authorize(&self, call: &Context) -> Result<Operator, Status> {
        let Served { calls, rules, services, undoable } = self.methods.0.get().ok_or_else(draining_error)?;
        let is_direct = call.metadata().get(OPERATOR_METADATA).is_some();

        if self.changes && !(is_direct && rules.names_caller(CHANGE_METHOD, call)) {
            return Err(change_denied(call.identity(), is_direct));
        }
        Ok(Operator {
            calls: calls.upgrade().ok_or_else(draining_error)?,
            identity: call.identity().cloned(),
            services: Arc::clone(services),
            undoable: Arc::clone(undoable),
            turn: Turn::new(Arc::clone(&self.room)),
            may_read_texts: is_direct && rules.may_read_error_texts(READ_METHOD, call),
        })
    }
}

impl Handler for OperatorHandler {
    fn handle(&self, request: &mut ReceivedRequest) -> Result<HandlerFuture, Status> {
        let mut operator = self.authorize(&request.context)?;

        if !self.changes {
            let read = decode(&request.payload)?;
            return Ok(Box::pin(async move {
                operator.turn.take().await;
                match read {
                    Read::List { scope, filter } => encode(&operator.list(scope, filter).await?),
                    Read::Show { scope, id } => encode(&operator.show(scope, id).await?),
                }
            }));
        }

        let change = decode(&request.payload)?;
        Ok(Box::pin(async move {
            operator.turn.take().await;

            // In its own task, so that a change is logged even if its caller leaves.
            let changed = task::spawn(async move { operator.change(change).await });
            let aborted = |_| Status::new(Reason::Draining, Executed::Unknown, "the server has stopped");
            encode(&changed.await.map_err(aborted)??)
        }))
    }
}

fn change_denied(caller: Option<&Identity>, is_direct: bool) -> Status {
    let message = match caller {
        _ if !is_direct => {
            "requests are changed with `rpcnet requests` or `RequestsClient`, and not over HTTP".to_owned()
        }
        Some(caller) => format!(
            "{caller} may not change requests: give it this right on the workers with `allow({CHANGE_METHOD:?}, [..])`; a rule for \
             `rpcnet/*` or `*` is not enough"
        ),
        None => format!(
            "a client without an identity may change requests only on a loopback port without TLS and tokens; connect with a \
             certificate, and give it this right on the workers with `allow({CHANGE_METHOD:?}, [..])`"
        ),
    };
    Status::new(Reason::PermissionDenied, Executed::No, message)
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Status> {
    if payload.len() > ARGUMENT_BYTES_MAX {
        let message = format!(
            "call rejected: its names and filters have {} bytes, more than {ARGUMENT_BYTES_MAX}",
            payload.len()
        );
        return Err(Status::new(Reason::MessageTooLarge, Executed::No, message));
    }

    Codec::Json.decode(payload).map_err(|error| {
        let message = format!("cannot decode the arguments of {} bytes: {error}", payload.len());
        Status::new(Reason::UndecodableArguments, Executed::No, message)
    })
}

fn encode(value: &impl Serialize) -> Result<Response, Status> {
    let payload = Codec::Json.encode(value).map_err(|error| {
        Status::new(Reason::Unencodable, Executed::Yes, format!("cannot encode the response: {error}"))
    })?;
    Ok(Response::new(ResponseKind::Ok, payload))
}
