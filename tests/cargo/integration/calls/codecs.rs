//! Clients with different codecs that call the same server.

use std::collections::BTreeMap;

use rpcnet::{CallInvoker, Codec, Reason, Request, Response, Status, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{
    methods::{KindsClient, KindsHandler, KindsServer},
    test_server::{BenchClient, BenchError, TestServer},
};

const ALL_CODECS: [Codec; 2] = [Codec::Bincode, Codec::Json];

/// A service with arguments and results of many types.
#[rpc_trait]
pub(crate) trait Post {
    /// Returns copies of its argument.
    async fn copy(&self, parcel: Parcel, copies: u8) -> rpcnet::Result<Vec<Parcel>>;

    /// Fails with an error that has a cause.
    async fn lose(&self) -> rpcnet::Result<()>;

    /// Returns NaN, for which JSON has no number.
    async fn undefined(&self) -> rpcnet::Result<f64>;

    /// Returns its argument.
    async fn forward(&self, parcels: Streaming<Parcel>) -> rpcnet::Result<Streaming<Parcel>>;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parcel {
    id: Uuid,
    weight: f64,
    content: Bytes,
    labels: BTreeMap<String, Option<i64>>,
    kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Kind {
    Letter,
    Box { width: u32, inside: Vec<Kind> },
    Other(String),
}

fn parcel(number: u128) -> Parcel {
    Parcel {
        id: Uuid::from_u128(number),
        weight: 0.1,
        content: Bytes::from_static(&[0, 128, 255]),
        labels: [("grüße".to_owned(), None), (String::new(), Some(i64::MIN))].into(),
        kind: Kind::Box { width: u32::MAX, inside: vec![Kind::Letter, Kind::Other("\"".to_owned())] },
    }
}

struct PostHandler;

impl Post for PostHandler {
    async fn copy(&self, parcel: Parcel, copies: u8) -> rpcnet::Result<Vec<Parcel>> {
        Ok(vec![parcel; copies.into()])
    }

    async fn lose(&self) -> rpcnet::Result<()> {
        Err("x".parse::<u8>().map_err(std::io::Error::other).unwrap_err().into())
    }

    async fn undefined(&self) -> rpcnet::Result<f64> {
        Ok(f64::NAN)
    }

    async fn forward(&self, parcels: Streaming<Parcel>) -> rpcnet::Result<Streaming<Parcel>> {
        Ok(parcels)
    }
}

async fn start_server() -> TestServer {
    let fail = |_| async { Err(AppError::msg("failed")) };
    TestServer::with_settings(|server| {
        server
            .service(PostServer::new(PostHandler))
            .service(KindsServer::new(KindsHandler::default()))
            .register("fail", fail)
    })
    .await
}

/// A channel that uses one codec. For JSON, it pretends to have another version of each method.
#[derive(Clone)]
pub(super) struct WithCodec(pub(super) Channel, pub(super) Codec);

impl CallInvoker for WithCodec {
    async fn invoke(&self, mut request: Request) -> Result<Response, Status> {
        request.fingerprint ^= u32::from(self.1 == Codec::Json) << 31;
        self.0.invoke(request).await
    }
}

async fn connect_with_codec(test_server: &TestServer, codec: Codec) -> WithCodec {
    WithCodec(
        Channel::builder(test_server.addr)
            .transport(test_server.client_host.clone())
            .connect()
            .await
            .unwrap(),
        codec,
    )
}

/// Makes the same calls with all codecs at once.
async fn for_each_codec<F: Future<Output = ()> + Send + 'static>(
    test_server: &TestServer,
    calls: impl Fn(WithCodec) -> F,
) {
    let mut running = Vec::new();
    for codec in ALL_CODECS {
        running.push(tokio::spawn(calls(connect_with_codec(test_server, codec).await)));
    }
    for calls in running {
        calls.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn values_and_errors_are_the_same_in_every_codec() {
    for_each_codec(&start_server().await, |channel| async move {
        let post = PostClient::new(channel.clone());
        for number in 0..100 {
            let copies = post.copy(parcel(number), 2).await.unwrap();
            assert_eq!(copies, [parcel(number), parcel(number)]);
        }
        let Err(CallError::App(error)) = post.lose().await else { panic!("`lose` always fails") };
        assert_eq!(error.message(), "invalid digit found in string");
        assert!(post.undefined().await.unwrap().is_nan());
        let bench = BenchClient::new(channel.clone());
        assert_eq!(bench.slow_echo("grüße".into()).await.unwrap(), "grüße");
        let error = bench.refuse("no".into()).await.unwrap_err();
        assert!(matches!(error, CallError::App(BenchError::Refused(ref text)) if text == "no"), "{error:?}");
        // Untyped calls also decode the error.
        for name in ["fail", "Post/lose"] {
            let nothing = channel.1.encode(&[(); 0]).unwrap();
            let Err(CallError::App(error)) = channel.0.call(name, nothing).await else {
                panic!("{name} fails")
            };
            assert!(!error.message().is_empty() && error.causes().is_empty(), "{error:?}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn streams_are_the_same_in_every_codec() {
    for_each_codec(&start_server().await, |channel| async move {
        let kinds = KindsClient::new(channel.clone());
        assert_eq!(kinds.sum(1, Streaming::iter(1..=1000)).await.unwrap(), 500_501);
        let counted = kinds.count(1000).await.unwrap();
        assert_eq!(collect_items(counted).await, (1..=1000).collect::<Vec<_>>());
        let parcels = Streaming::iter((0..100).map(parcel));
        let forwarded = PostClient::new(channel).forward(parcels).await.unwrap();
        assert_eq!(collect_items(forwarded).await, (0..100).map(parcel).collect::<Vec<_>>());
    })
    .await;
}

async fn collect_items<T>(mut stream: Streaming<T>) -> Vec<T> {
    let mut items = Vec::new();
    while let Some(item) = stream.next().await {
        items.push(item.unwrap());
    }
    items
}

#[tokio::test(start_paused = true)]
async fn an_untyped_client_can_call_with_json() {
    let test_server = start_server().await;
    let channel = connect_with_codec(&test_server, Codec::Json).await.0;
    let json = |text: &str| [Codec::JSON_PREFIX, text.as_bytes()].concat();
    for arguments in [r#"["hi"]"#, "[ \"hi\" ]\n", r#"{"other":null,"text":"hi"}"#] {
        assert_eq!(channel.call("Bench/echo", json(arguments)).await.unwrap(), json(r#""hi""#));
    }
    assert_eq!(channel.call("Kinds/hello", json("{}")).await.unwrap(), json(r#""hello""#));
    let error = channel.call("Bench/refuse", json(r#"["no"]"#)).await.unwrap_err();
    assert_eq!(error.to_string(), r#"{"Refused":"no"}"#);
    for wrong in [
        "",
        "[]",
        "\"hi\"",
        r#"["hi",1]"#,
        r#"["hi"]]"#,
        r#"["hi"#,
        r#"{"text":"a","text":"b"}"#,
        r#"{"other":[{}],"text":"hi"}"#,
    ] {
        let error = channel.call("Bench/echo", json(wrong)).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_is_the_same_request_in_both_codecs() {
    let test_server = start_server().await;
    for (number, first) in (1..).zip(ALL_CODECS) {
        for codec in [first, Codec::Bincode, Codec::Json] {
            let (id, bench) =
                (Uuid::from_u128(number), BenchClient::new(connect_with_codec(&test_server, codec).await));
            assert_eq!(bench.charge(id, format!("{first:?}"), 500).await.unwrap(), 500);
            let error = bench.charge(id, format!("{first:?}"), 501).await.unwrap_err();
            assert_eq!(error.reason(), Some(Reason::RequestIdReused));
        }
    }
    assert_eq!(test_server.handler.started_calls(), 2);
}
