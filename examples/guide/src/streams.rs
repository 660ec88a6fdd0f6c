//! Streams in each direction, and how they end.

use std::time::Duration;

use rpcnet::{CallKind, Service, StreamSender};

// ANCHOR: trait
use rpcnet_app::prelude::*;

#[rpc_trait]
trait Temperatures {
    /// Unary: one request, one response.
    #[rpc(read)]
    async fn latest(&self) -> rpcnet::Result<i32>;

    /// Server streaming.
    #[rpc(read)]
    async fn history(&self, hours: usize) -> rpcnet::Result<Streaming<i32>>;

    /// Client streaming. A method takes at most one stream, before or after its other arguments.
    async fn store(&self, sensor: String, readings: Streaming<i32>) -> rpcnet::Result<usize>;

    /// Bidirectional streaming.
    async fn to_fahrenheit(&self, celsius: Streaming<i32>) -> rpcnet::Result<Streaming<i32>>;
}
// ANCHOR_END: trait

struct TemperatureService;

impl Temperatures for TemperatureService {
    async fn latest(&self) -> rpcnet::Result<i32> {
        Ok(21)
    }

    // ANCHOR: implement
    async fn history(&self, hours: usize) -> rpcnet::Result<Streaming<i32>> {
        let readings = vec![21, 20, 18]; // from a database
        Ok(Streaming::iter(readings.into_iter().take(hours)))
    }

    async fn store(&self, _sensor: String, mut readings: Streaming<i32>) -> rpcnet::Result<usize> {
        let mut received = Vec::new();
        while let Some(reading) = readings.next().await {
            received.push(reading?); // an error: the stream is incomplete, so store nothing
        }
        Ok(received.len())
    }

    async fn to_fahrenheit(&self, celsius: Streaming<i32>) -> rpcnet::Result<Streaming<i32>> {
        Ok(celsius.try_map(|degrees| Ok(degrees * 9 / 5 + 32)))
    }
    // ANCHOR_END: implement
}

#[tokio::test]
async fn a_client_uses_all_four_kinds() -> rpcnet::Result<()> {
    let temperatures = TemperaturesClient::in_process(TemperatureService);
    assert_eq!(temperatures.latest().await?, 21);

    let mut history = temperatures.history(2).await?;
    assert_eq!(history.next().await.transpose()?, Some(21));
    assert_eq!(history.next().await.transpose()?, Some(20));
    assert_eq!(history.next().await.transpose()?, None); // complete

    assert_eq!(temperatures.store("roof".into(), Streaming::iter([17, 18, 20])).await?, 3);

    // ANCHOR: kinds
    let (sender, celsius) = Streaming::channel(8);
    let mut fahrenheit = temperatures.to_fahrenheit(celsius).await?;
    sender.send(20).await?;
    assert_eq!(fahrenheit.next().await.transpose()?, Some(68));
    sender.finish();
    assert_eq!(fahrenheit.next().await.transpose()?, None);
    // ANCHOR_END: kinds
    Ok(())
}

#[test]
fn the_signature_determines_the_kind() {
    let server = TemperaturesServer::new(TemperatureService);
    let kinds: Vec<_> = server.descriptor().methods.iter().map(|method| method.kind).collect();
    use CallKind::{Bidirectional, ClientStreaming, ServerStreaming, Unary};
    assert_eq!(kinds, [Unary, ServerStreaming, ClientStreaming, Bidirectional]);
}

#[tokio::test]
async fn an_incomplete_upload_fails() {
    let temperatures = TemperaturesClient::in_process(TemperatureService);

    // The sender is dropped before `finish`, for example because its task failed.
    let (sender, readings): (StreamSender<i32>, _) = Streaming::channel(8);
    sender.send(17).await.unwrap();
    drop(sender);
    assert!(temperatures.store("roof".into(), readings).await.is_err());

    // The sender aborts the stream with a reason. The reader gets the items before it.
    let (sender, mut readings) = Streaming::channel(8);
    sender.send(17).await.unwrap();
    sender.fail(Status::new(Reason::Overloaded, Executed::Yes, "the disk is full"));
    assert_eq!(readings.next().await.unwrap().unwrap(), 17);
    assert_eq!(readings.next().await.unwrap().unwrap_err().reason(), Reason::Overloaded);
    assert!(readings.next().await.is_none());
}

#[tokio::test]
async fn the_sender_notices_that_the_reader_is_dropped() -> rpcnet::Result<()> {
    let temperatures = TemperaturesClient::in_process(TemperatureService);
    let (sender, celsius) = Streaming::channel(1);
    let fahrenheit = temperatures.to_fahrenheit(celsius).await?;
    drop(fahrenheit);
    sender.closed().await;
    assert!(sender.send(1).await.is_err());
    Ok(())
}

#[rpc_trait]
trait Parser {
    /// An invalid line does not end the stream.
    async fn parse(&self, lines: Streaming<String>) -> rpcnet::Result<Streaming<Result<i32, String>>>;
}

impl Parser for TemperatureService {
    async fn parse(&self, lines: Streaming<String>) -> rpcnet::Result<Streaming<Result<i32, String>>> {
        Ok(lines.try_map(|line| Ok(line.parse().map_err(|_| format!("not a number: {line}")))))
    }
}

#[tokio::test]
async fn an_item_can_be_an_error() -> rpcnet::Result<()> {
    let parser = ParserClient::in_process(TemperatureService);
    let lines = ["1", "two", "3"].map(str::to_owned);
    let mut parsed = parser.parse(Streaming::iter(lines)).await?;
    assert_eq!(parsed.next().await.transpose()?, Some(Ok(1)));
    assert_eq!(parsed.next().await.transpose()?, Some(Err("not a number: two".to_owned())));
    assert_eq!(parsed.next().await.transpose()?, Some(Ok(3)));
    Ok(())
}

#[rpc_trait]
trait Sensor {
    /// Streams one reading per minute, for an hour.
    #[rpc(read)]
    async fn watch(&self) -> rpcnet::Result<Streaming<i32>>;
}

impl Sensor for TemperatureService {
    async fn watch(&self) -> rpcnet::Result<Streaming<i32>> {
        let (sender, readings) = Streaming::channel(8);
        tokio::spawn(async move {
            for minute in 1..=60 {
                tokio::time::sleep(Duration::from_secs(60)).await;
                if sender.send(minute).await.is_err() {
                    return;
                }
            }
            sender.finish();
        });
        Ok(readings)
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_has_no_deadline_unless_one_is_set() -> rpcnet::Result<()> {
    let sensor = SensorClient::in_process(TemperatureService); // streams one reading per minute

    let mut readings = sensor.watch().await?;
    for _ in 1..=60 {
        assert!(readings.next().await.transpose()?.is_some()); // for an hour
    }
    assert_eq!(readings.next().await.transpose()?, None);

    let sensor = sensor.with(CallOptions::new().timeout(Duration::from_secs(90)));
    let mut readings = sensor.watch().await?;
    assert!(readings.next().await.transpose()?.is_some());
    let status = readings.next().await.unwrap().unwrap_err();
    assert_eq!(status.reason(), Reason::DeadlineExceeded);
    Ok(())
}
