//! Received `Bytes` can be read as numbers, wherever they are in their message.

use rpcnet::{CallInvoker, Codec, InProcessChannel, prelude::*};
use serde::{Deserialize, Serialize};

use super::codecs::WithCodec;
use crate::test_server::TestServer;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Tensor {
    name: String,
    planes: Vec<Bytes>,
}

#[rpc_trait]
trait Tensors {
    async fn echo(&self, tensor: Tensor) -> rpcnet::Result<Tensor>;
    async fn store(&self, request_id: Uuid, tensor: Tensor) -> rpcnet::Result<Tensor>;
    async fn reject(&self, tensor: Tensor) -> Result<(), Tensor>;
    async fn forward(&self, tensors: Streaming<Tensor>) -> rpcnet::Result<Streaming<Tensor>>;
}

mod newer {
    use super::{Tensor, rpc_trait};

    #[rpc_trait]
    pub(super) trait Tensors {
        async fn echo(&self, tensor: Tensor, scale: Option<u8>) -> rpcnet::Result<Tensor>;
    }
}

struct Handler;

impl Tensors for Handler {
    async fn echo(&self, tensor: Tensor) -> rpcnet::Result<Tensor> {
        Ok(check(tensor))
    }

    async fn store(&self, _: Uuid, tensor: Tensor) -> rpcnet::Result<Tensor> {
        Ok(check(tensor))
    }

    async fn reject(&self, tensor: Tensor) -> Result<(), Tensor> {
        Err(check(tensor))
    }

    async fn forward(&self, tensors: Streaming<Tensor>) -> rpcnet::Result<Streaming<Tensor>> {
        Ok(tensors.try_map(|tensor| Ok(check(tensor))))
    }
}

#[track_caller]
fn assert_aligned(bytes: &Bytes) {
    assert!(bytes.as_ptr().cast::<u128>().is_aligned(), "{} bytes at {:p}", bytes.len(), bytes.as_ptr());
}

#[track_caller]
fn check(tensor: Tensor) -> Tensor {
    assert_aligned(&tensor.planes[0]);
    tensor
}

/// Returns tensors with 16 different offsets of their plane, in the message and in the memory of the sender.
fn tensors(len: usize) -> impl Iterator<Item = Tensor> {
    (0..16).map(move |offset| Tensor {
        name: "x".repeat(offset),
        planes: vec![Bytes::from(vec![7; offset + len]).slice(offset..)],
    })
}

async fn check_each_kind_of_call(invoker: impl CallInvoker, len: usize) {
    let client = TensorsClient::new(invoker.clone());
    let newer = newer::TensorsClient::new(invoker);

    for tensor in tensors(len) {
        check(client.echo(tensor.clone()).await.unwrap());
        check(newer.echo(tensor.clone(), None).await.unwrap());

        let Err(CallError::App(error)) = client.reject(tensor.clone()).await else {
            panic!("the handler has not returned its error");
        };
        check(error);

        // The second response comes from the record.
        for request_id in [Uuid::new_v4(); 2] {
            check(client.store(request_id, tensor.clone()).await.unwrap());
        }

        let mut items = client.forward(Streaming::iter([tensor])).await.unwrap();
        check(items.next().await.unwrap().unwrap());
    }
}

/// Lengths within one frame, and of an attachment.
const LENGTHS: [usize; 2] = [40_000, 200_000];

#[tokio::test(start_paused = true)]
async fn bytes_are_aligned_after_a_call_with_each_codec() {
    let server = TestServer::with_settings(|server| server.service(TensorsServer::new(Handler))).await;

    for len in LENGTHS {
        check_each_kind_of_call(server.channel().await, len).await;
    }
    check_each_kind_of_call(WithCodec(server.channel().await, Codec::Json), LENGTHS[0]).await;
}

#[tokio::test(start_paused = true)]
async fn bytes_are_aligned_after_a_call_within_one_process() {
    for len in LENGTHS {
        check_each_kind_of_call(InProcessChannel::new(TensorsServer::new(Handler)).unwrap(), len).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_payloads_of_a_raw_handler_are_aligned() {
    let skip_first = |bytes: Bytes| async move {
        assert_aligned(&bytes);
        Ok(bytes.slice(1..))
    };
    let server = TestServer::with_settings(|server| server.register("skip", skip_first)).await;
    let channel = server.channel().await;

    for mut tensor in LENGTHS.into_iter().flat_map(tensors) {
        assert_aligned(&channel.call("skip", tensor.planes.remove(0)).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn raw_code_gets_aligned_payloads_from_typed_code() {
    let tensor = tensors(LENGTHS[1]).next().unwrap();
    let echo = |bytes: Bytes| async move {
        assert_aligned(&bytes);
        Ok(bytes)
    };
    let raw = TestServer::with_settings(|server| server.register("Tensors/echo", echo)).await;
    // The echoed arguments need not be a valid response.
    let result = TensorsClient::new(raw.channel().await).echo(tensor.clone()).await;
    assert_ne!(result.err().and_then(|error| error.reason()), Some(rpcnet::Reason::Panicked));

    let typed = TestServer::with_settings(|server| server.service(TensorsServer::new(Handler))).await;
    let arguments = Codec::Bincode.encode(&tensor).unwrap();
    assert_aligned(&typed.channel().await.call("Tensors/echo", arguments).await.unwrap());
}
