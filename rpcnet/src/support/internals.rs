//! Access to the wire protocol, the codecs and the idempotency cache for the micro-benchmarks. Not part of the public API.

use std::{
    future::Future,
    hint::black_box,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Instant,
};

use bytes::{Bytes, BytesMut};
use uuid::Uuid;

use crate::{
    CacheLimits, CallOptions, Limits, MethodId, Response, ResponseKind, Status,
    codec::{Codec, Layout, MessageType, WireValue, reflect::Traceable},
    idempotency::{IdempotencyCache, KeyedCall, KeyedCallAction, RequestKey, RunEnd},
    wire::{CallHead, Connection, ConnectionOutput, Role},
};

/// Encodes and decodes the only argument of a method, with and without the checks of RpcNet.
#[derive(Debug)]
pub struct RoundTrip<T> {
    layout: Layout,
    arguments: (T,),
}

impl<T: WireValue> RoundTrip<T> {
    /// Traces the type of the argument.
    pub fn new(argument: T) -> Self {
        let layout = Layout::new(
            "Bench/call",
            MessageType::with_parts::<(T,)>(const { &[Traceable::of::<T>()] }),
            Some(vec!["argument"]),
        );
        Self { layout, arguments: (argument,) }
    }

    /// Does the work of a generated client and server.
    pub fn with_rpcnet(&self, codec: Codec) -> Option<(T,)> {
        let mut message = BytesMut::new();
        self.layout.encode(codec, &self.arguments, &mut message).ok()?;
        self.layout.decode(black_box(&message)).ok()
    }

    /// Uses only the crate bincode, or serde_json for the codecs with names.
    pub fn with_crate(&self, codec: Codec) -> Option<(T,)> {
        match codec {
            Codec::Bincode => {
                let config = bincode::config::standard();
                let message = bincode::serde::encode_to_vec(&self.arguments, config).ok()?;
                Some(bincode::serde::decode_from_slice(black_box(&message), config).ok()?.0)
            }
            Codec::Json | Codec::Named => {
                let message = serde_json::to_vec(&self.arguments).ok()?;
                serde_json::from_slice(black_box(&message)).ok()
            }
        }
    }
}

/// Both ends of a connection without a transport.
#[derive(Debug)]
pub struct ConnectionPair {
    client: Connection,
    server: Connection,
    transmit_buffer: BytesMut,
}

impl ConnectionPair {
    /// Creates a pair with a complete handshake.
    pub fn new(now: Instant) -> Self {
        let end = |role| Connection::new(role, Limits::default(), now);
        let mut pair = Self {
            client: end(Role::Connector),
            server: end(Role::Acceptor),
            transmit_buffer: BytesMut::new(),
        };
        pair.transmit_requests(now);
        pair.serve_requests(now);
        while pair.client.poll_output().is_some() {}
        pair
    }

    /// Sends concurrent calls and responds to each with its own payload. Returns the total size of the responses.
    pub fn echo(&mut self, now: Instant, calls: usize, payload: &Bytes) -> Result<usize, Status> {
        for _ in 0..calls {
            let head =
                CallHead { timeout: Some(CallOptions::TIMEOUT_DEFAULT), ..CallHead::plain("Micro/echo") };
            self.client.open_call(now, &head, payload)?;
        }
        self.transmit_requests(now);
        self.serve_requests(now);
        let mut received = 0;
        while let Some(output) = self.client.poll_output() {
            if let ConnectionOutput::ResponseReceived { id, result, .. } = output {
                received += result?.1.len();
                self.client.close_call(id);
            }
        }
        Ok(received)
    }

    /// Transfers all data of the client to the server.
    fn transmit_requests(&mut self, now: Instant) {
        while self.client.poll_transmit_bytes(&mut self.transmit_buffer) {
            self.server.handle_bytes(now, &mut self.transmit_buffer);
        }
    }

    /// Responds to all received calls, and transfers the responses to the client.
    fn serve_requests(&mut self, now: Instant) {
        while let Some(output) = self.server.poll_output() {
            if let ConnectionOutput::CallReceived(call) = output {
                self.server.send_response(call.id, Ok((ResponseKind::Ok, call.payload, None)), false);
            }
        }
        while self.server.poll_transmit_bytes(&mut self.transmit_buffer) {
            self.client.handle_bytes(now, &mut self.transmit_buffer);
        }
    }
}

/// The in-memory idempotency cache of a server.
#[derive(Debug)]
pub struct KeyedCallCache(Arc<IdempotencyCache>);

impl KeyedCallCache {
    /// Creates an empty cache.
    pub fn new(now: Instant) -> Self {
        Self(IdempotencyCache::new(CacheLimits::default(), None, now))
    }

    /// Executes a keyed call, with its arguments as the response, unless the cache knows its request id. Returns
    /// whether it was executed.
    pub fn call(&self, now: Instant, request_id: Uuid, arguments: &Bytes) -> bool {
        let key = RequestKey { caller: None, method: MethodId::from_name("Micro/keyed"), request_id };
        let call = KeyedCall {
            key,
            arguments,
            canonical_arguments: None,
            retry: None,
            rerun_on_unknown: false,
            turn: None,
        };
        let KeyedCallAction::Run(lease) = self.0.begin(now, &call) else { return false };
        let end = RunEnd::Responded(Response::new(ResponseKind::Ok, arguments.clone()));
        let finished = pin!(lease.finish(&end)).poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(finished, Poll::Ready(()), "the in-memory cache never waits");
        true
    }
}
