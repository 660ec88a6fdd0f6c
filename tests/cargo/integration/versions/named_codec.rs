//! Which calls use the named codec, and that code which knows only bincode and JSON never gets it.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{
    CallInvoker, CallOptions, Codec, InProcessChannel, Reason, Request, Response, ServerBuilder, Status,
    layer::{AuthorizeLayer, ClientRequest, TraceLayer},
    prelude::*,
    store::RedbStore,
};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tempfile::TempDir;
use tower::ServiceBuilder;

messages! {
    #[serde(tag = "kind")]
    enum Format { Raw, Png { level: u8 } }
}

/// Counts the saved images.
#[derive(Clone, Default)]
struct Gallery(Arc<AtomicU32>);

macro_rules! version {
    ($module:ident { $($field:ident)? }) => {
        mod $module {
            use super::*;

            messages! { pub(super) struct Image { pub(super) pixels: Vec<u8>, $($field: Option<String>)? } }

            pub(super) fn image(len: usize) -> Image {
                Image { pixels: vec![200; len], $($field: None)? }
            }

            #[rpc_trait]
            pub(super) trait Images {
                async fn echo(&self, image: Image) -> rpcnet::Result<Image>;
                async fn convert(&self, pixels: Vec<u8>, format: Format) -> rpcnet::Result<(Vec<u8>, Format)>;
                async fn forward(&self, images: Streaming<Image>) -> rpcnet::Result<Streaming<Image>>;
                async fn save(&self, request_id: Uuid, image: Image) -> rpcnet::Result<Image>;
                async fn export(&self, request_id: Uuid, format: Format) -> rpcnet::Result<Format>;
            }

            impl Images for Gallery {
                async fn echo(&self, image: Image) -> rpcnet::Result<Image> {
                    Ok(image)
                }

                async fn convert(&self, pixels: Vec<u8>, format: Format) -> rpcnet::Result<(Vec<u8>, Format)> {
                    Ok((pixels, format))
                }

                async fn forward(&self, images: Streaming<Image>) -> rpcnet::Result<Streaming<Image>> {
                    Ok(images)
                }

                async fn save(&self, _: Uuid, image: Image) -> rpcnet::Result<Image> {
                    self.0.fetch_add(1, Relaxed);
                    Ok(image)
                }

                async fn export(&self, _: Uuid, format: Format) -> rpcnet::Result<Format> {
                    self.0.fetch_add(1, Relaxed);
                    Ok(format)
                }
            }
        }
    };
}

version!(v1 {});
version!(v2 { caption });

/// In JSON, these bytes exceed the default of `message_bytes_max`.
const LARGE: usize = 5 << 20;

fn server(gallery: &Gallery) -> ServerBuilder {
    Server::builder().service(v1::ImagesServer::new(gallery.clone()))
}

async fn connect(server: ServerBuilder) -> Channel {
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());
    Channel::connect(address).await.unwrap()
}

/// An invoker of the user, which records the codecs of requests and responses.
#[derive(Clone)]
struct Recorder<C>(C, Arc<Mutex<Vec<Codec>>>);

impl<C: CallInvoker> CallInvoker for Recorder<C> {
    async fn invoke(&self, request: Request) -> Result<Response, Status> {
        let sent = Codec::of_message(&request.payload);
        let response = self.0.invoke(request).await?;
        self.1.lock().unwrap().extend([sent, Codec::of_message(&response.payload)]);
        Ok(response)
    }
}

/// Returns the codecs that an invoker gets for another version of a method, and for a tagged enum.
async fn recorded_codecs(invoker: impl CallInvoker, options: CallOptions) -> Vec<Codec> {
    let recorder = Recorder(invoker, Arc::default());
    let images = v2::ImagesClient::new(recorder.clone()).with(options);

    assert_eq!(images.echo(v2::image(3)).await.unwrap(), v2::image(3));
    assert_eq!(images.convert(vec![1], Format::Raw).await.unwrap(), (vec![1], Format::Raw));
    recorder.1.lock().unwrap().clone()
}

async fn assert_large_lists_pass(invoker: impl CallInvoker) {
    let images = v2::ImagesClient::new(invoker).with(CallOptions::new().timeout(Duration::MAX));
    let image = v2::image(LARGE);
    assert!(images.echo(image.clone()).await.unwrap() == image);
    assert!(images.save(Uuid::new_v4(), image.clone()).await.unwrap() == image);

    let mut items = images.forward(Streaming::iter([image.clone()])).await.unwrap();
    assert!(items.next().await.unwrap().unwrap() == image);

    let converted = images.convert(image.pixels.clone(), Format::Png { level: 9 }).await.unwrap();
    assert!(converted == (image.pixels, Format::Png { level: 9 }));
}

#[tokio::test]
async fn a_large_list_of_bytes_passes_between_versions_and_beside_a_tagged_enum() {
    let channel = connect(server(&Gallery::default()).layer(TraceLayer::new())).await;
    let layers = ServiceBuilder::new().layer(TraceLayer::new()).concurrency_limit(8);
    let registry = WorkerRegistry::static_list([channel.address().to_string()]).allow_plaintext().build();

    assert_large_lists_pass(channel.clone()).await;
    assert_large_lists_pass(rpcnet::AnyChannel::new(channel).layer(layers)).await;
    assert_large_lists_pass(ResilientClient::new(registry)).await;
}

#[tokio::test]
async fn an_invoker_of_the_user_gets_the_named_codec_only_on_request() {
    use Codec::{Bincode, Json, Named};
    let channel = connect(server(&Gallery::default())).await;

    assert_eq!(recorded_codecs(channel.clone(), CallOptions::new()).await, [Bincode, Json, Json, Json]);
    assert_eq!(
        recorded_codecs(channel, CallOptions::new().named_codec(true)).await,
        [Bincode, Named, Named, Named]
    );
}

#[tokio::test]
async fn a_client_layer_of_the_user_gets_json() {
    let layers = ServiceBuilder::new()
        .map_request(|call: ClientRequest| {
            assert_eq!(call.request().payload, b"\xffJSON{\"pixels\":[1],\"format\":{\"kind\":\"Raw\"}}"[..]);
            call
        })
        .map_response(|response: Response| {
            assert_eq!(Codec::of_message(&response.payload), Codec::Json);
            response
        });

    let channel = InProcessChannel::new(v1::ImagesServer::new(Gallery::default())).unwrap();
    v2::ImagesClient::new(channel.layer(layers)).convert(vec![1], Format::Raw).await.unwrap();
}

#[tokio::test]
async fn a_server_layer_that_reads_the_arguments_gets_json() {
    let read_arguments = AuthorizeLayer::new(|request| {
        let json = request.payload().strip_prefix(Codec::JSON_PREFIX).unwrap();
        assert!(serde_json::from_slice::<serde_json::Value>(json).unwrap().is_object());
        assert_eq!(request.codec(), Codec::Json);
        Ok(())
    });
    let channel = connect(server(&Gallery::default()).layer(read_arguments)).await;

    let codecs = recorded_codecs(channel, CallOptions::new().named_codec(true)).await;
    assert_eq!(codecs, [Codec::Bincode, Codec::Json, Codec::Named, Codec::Json]);
}

#[tokio::test]
async fn an_untyped_handler_gets_json_from_a_generated_client_and_other_bytes_unchanged() {
    let echo_image = |arguments: Bytes| async move {
        assert_eq!(arguments, b"\xffJSON{\"image\":{\"pixels\":[200]}}"[..]);
        Ok(Codec::Json.encode(&v1::image(1))?)
    };
    let server = Server::builder().register("Images/echo", echo_image);
    let channel = connect(server.register("echo", |bytes| async { Ok(bytes) })).await;

    assert_eq!(v1::ImagesClient::new(channel.clone()).echo(v1::image(1)).await.unwrap(), v1::image(1));
    let named = Codec::Named.encode(&7).unwrap();
    assert_eq!(channel.call("echo", named.clone()).await.unwrap(), named);
}

#[tokio::test]
async fn a_keyed_call_is_replayed_in_another_codec() {
    let folder = TempDir::new().unwrap();
    for has_store in [false, true] {
        let gallery = Gallery::default();
        let store = has_store
            .then(|| RedbStore::open(folder.path().join("records"), rpcnet::CacheLimits::default()).unwrap());
        let channel = connect(store.into_iter().fold(server(&gallery), ServerBuilder::store)).await;

        for first in [false, true] {
            let id = Uuid::new_v4();
            for named in [first, false, true] {
                let recorder = Recorder(channel.clone(), Arc::default());
                let images =
                    v2::ImagesClient::new(recorder.clone()).with(CallOptions::new().named_codec(named));
                assert_eq!(images.save(id, v2::image(2)).await.unwrap(), v2::image(2));
                assert_eq!(
                    images.export(id, Format::Png { level: 1 }).await.unwrap(),
                    Format::Png { level: 1 }
                );

                let response_codec = recorder.1.lock().unwrap()[3];
                assert_eq!(
                    response_codec,
                    if first && named && !has_store { Codec::Named } else { Codec::Json }
                );
                assert_eq!(
                    images.save(id, v2::image(3)).await.unwrap_err().reason(),
                    Some(Reason::RequestIdReused)
                );
                assert_eq!(
                    images.export(id, Format::Raw).await.unwrap_err().reason(),
                    Some(Reason::RequestIdReused)
                );
            }
        }
        assert_eq!(gallery.0.load(Relaxed), 4);
    }
}

#[tokio::test]
async fn a_server_that_does_not_announce_the_named_codec_gets_json() {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };
    const NAMED_PREFIX: &[u8] = b"\xffJSON\x01";

    // Removes the flag from the server's hello, and returns the bytes of the client.
    let server_address = connect(server(&Gallery::default())).await.address().to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_address = listener.local_addr().unwrap();
    let proxy = tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(server_address).await.unwrap().into_split();
        tokio::spawn(async move {
            let mut hello = [0; 7];
            from_server.read_exact(&mut hello).await?;
            assert_eq!(hello[6], 2 | 64 | 128, "`NAMED`, `SHORT_QUERIES` and `STEPS`");
            hello[6] = 0;
            to_client.write_all(&hello).await?;
            tokio::io::copy(&mut from_server, &mut to_client).await
        });

        let (mut sent, mut start) = (Vec::new(), 0);
        while from_client.read_buf(&mut sent).await.is_ok_and(|len| len > 0) {
            to_server.write_all(&sent[start..]).await.unwrap();
            start = sent.len();
        }
        sent
    });

    // The option makes the client encode its messages as it does before it is connected.
    let channel = Channel::connect(proxy_address).await.unwrap();
    let codecs = recorded_codecs(channel.clone(), CallOptions::new().named_codec(true)).await;
    assert_eq!(codecs, [Codec::Bincode, Codec::Json, Codec::Named, Codec::Json]);

    let images = v2::ImagesClient::new(channel.clone());
    let mut items = images.forward(Streaming::iter([v2::image(1)])).await.unwrap();
    assert_eq!(items.next().await.unwrap().unwrap(), v2::image(1));

    channel.disconnect();
    assert!(!proxy.await.unwrap().windows(NAMED_PREFIX.len()).any(|bytes| bytes == NAMED_PREFIX));
}
