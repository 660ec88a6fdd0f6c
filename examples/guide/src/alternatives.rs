//! Valid code in place of code that the macro rejects.

use std::sync::{Mutex, PoisonError};

use rpcnet::{Service, prelude::*};
use serde::{Deserialize, Serialize};

#[rpc_trait]
trait Greeter {
    #[rpc(read)]
    async fn greet(&self, name: String, titles: Vec<String>) -> rpcnet::Result<String>;
}

struct ExampleService;

impl Greeter for ExampleService {
    async fn greet(&self, name: String, titles: Vec<String>) -> rpcnet::Result<String> {
        Ok(format!("hello, {} {name}", titles.join(" ")))
    }
}

#[rpc_trait]
trait Counter {
    async fn add(&self, number: u64) -> rpcnet::Result<u64>;
}

#[derive(Default)]
struct CounterService {
    total: Mutex<u64>,
}

impl Counter for CounterService {
    async fn add(&self, number: u64) -> rpcnet::Result<u64> {
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        *total += number;
        Ok(*total)
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum Value {
    Number(i64),
    Text(String),
}

#[rpc_trait]
trait ValueFormatter {
    #[rpc(read)]
    async fn format_value(&self, value: Value) -> rpcnet::Result<String>;
}

impl ValueFormatter for ExampleService {
    async fn format_value(&self, value: Value) -> rpcnet::Result<String> {
        Ok(format!("{value:?}"))
    }
}

#[rpc_trait]
trait FullNames {
    #[rpc(read)]
    async fn full_name(&self, name: (String, String)) -> rpcnet::Result<String>;
}

impl FullNames for ExampleService {
    async fn full_name(&self, (first, last): (String, String)) -> rpcnet::Result<String> {
        Ok(format!("{first} {last}"))
    }
}

#[rpc_trait]
trait Tasks {
    /// Returns no value, only that the task is done.
    async fn run(&self, task: String) -> rpcnet::Result<()>;

    /// Computes for a long time without waiting.
    #[rpc(read, blocking)]
    fn count_chars(&self, text: String) -> rpcnet::Result<usize>;
}

impl Tasks for ExampleService {
    async fn run(&self, _task: String) -> rpcnet::Result<()> {
        Ok(())
    }

    fn count_chars(&self, text: String) -> rpcnet::Result<usize> {
        Ok(text.chars().count())
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum NamePart {
    Title(String),
    Name(String),
}

#[rpc_trait]
trait NameParts {
    /// Takes one stream, with items of two kinds.
    async fn count(&self, parts: Streaming<NamePart>) -> rpcnet::Result<u32>;

    /// Returns only a stream. A value before the items can be its first item.
    #[rpc(read)]
    async fn list(&self) -> rpcnet::Result<Streaming<NamePart>>;
}

impl NameParts for ExampleService {
    async fn count(&self, mut parts: Streaming<NamePart>) -> rpcnet::Result<u32> {
        let mut count = 0;
        while let Some(part) = parts.next().await {
            part?;
            count += 1;
        }
        Ok(count)
    }

    async fn list(&self) -> rpcnet::Result<Streaming<NamePart>> {
        Ok(Streaming::iter([NamePart::Title("Dr".into()), NamePart::Name("Ann".into())]))
    }
}

#[rpc_trait]
trait Files {
    #[rpc(rename = "new")]
    async fn create(&self, path: String) -> rpcnet::Result<()>;
}

impl Files for ExampleService {
    async fn create(&self, _path: String) -> rpcnet::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum ReadError {
    #[error("file not found: {path}")]
    Missing { path: String },
    /// Contains the text of the `io::Error`, which cannot be sent itself.
    #[error("cannot read {path}: {cause}")]
    Io { path: String, cause: String },
}

#[rpc_trait]
trait Disk {
    #[rpc(read)]
    async fn read(&self, path: String) -> Result<Bytes, ReadError>;

    /// Needs no error type: `?` converts any error to an `AppError`.
    #[rpc(read)]
    async fn size(&self, path: String) -> rpcnet::Result<u64>;
}

struct DiskService;

impl Disk for DiskService {
    async fn read(&self, path: String) -> Result<Bytes, ReadError> {
        match tokio::fs::read(&path).await {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(ReadError::Missing { path }),
            Err(error) => Err(ReadError::Io { path, cause: error.to_string() }),
        }
    }

    async fn size(&self, path: String) -> rpcnet::Result<u64> {
        Ok(tokio::fs::metadata(path).await?.len())
    }
}

#[rpc_trait]
trait Log {
    async fn append(&self, line: String) -> rpcnet::Result<usize>;
}

#[derive(Default)]
struct LogService {
    lines: Mutex<Vec<String>>,
}

impl LogService {
    /// Holds the lock only in this function, which is not asynchronous.
    fn push(&self, line: String) -> usize {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push(line);
        lines.len()
    }
}

impl Log for LogService {
    async fn append(&self, line: String) -> rpcnet::Result<usize> {
        let count = self.push(line);
        tokio::task::yield_now().await;
        Ok(count)
    }
}

#[tokio::test]
async fn the_alternatives_work() -> rpcnet::Result<()> {
    let greeting = GreeterClient::in_process(ExampleService).greet("Ann".into(), vec!["Dr".into()]).await?;
    assert_eq!(greeting, "hello, Dr Ann");

    let counter = CounterClient::in_process(CounterService::default());
    counter.add(1).await?;
    assert_eq!(counter.add(2).await?, 3);

    let show = ValueFormatterClient::in_process(ExampleService);
    assert_eq!(show.format_value(Value::Number(1)).await?, "Number(1)");
    assert_eq!(show.format_value(Value::Text("one".into())).await?, "Text(\"one\")");

    assert_eq!(
        FullNamesClient::in_process(ExampleService).full_name(("Ann".into(), "Lee".into())).await?,
        "Ann Lee"
    );

    let tasks = TasksClient::in_process(ExampleService);
    tasks.run("rest".into()).await?;
    assert_eq!(tasks.count_chars("four".into()).await?, 4);

    let parts = NamePartsClient::in_process(ExampleService);
    let listed = parts.list().await?;
    assert_eq!(parts.count(listed).await?, 2);

    FilesClient::in_process(ExampleService).create("a".into()).await?;
    assert_eq!(FilesServer::new(ExampleService).descriptor().methods[0].path, "Files/new");

    assert_eq!(LogClient::in_process(LogService::default()).append("first".into()).await?, 1);
    Ok(())
}

#[tokio::test]
async fn the_client_gets_the_error_of_the_disk() {
    let disk = DiskClient::in_process(DiskService);
    let error = disk.read("/no/such/file".into()).await.unwrap_err();
    assert!(
        matches!(&error, CallError::App(ReadError::Missing { path }) if path == "/no/such/file"),
        "{error}"
    );
    let error = disk.read(env!("CARGO_MANIFEST_DIR").into()).await.unwrap_err();
    assert!(matches!(&error, CallError::App(ReadError::Io { .. })), "{error}");
    assert!(disk.size("/no/such/file".into()).await.is_err());
}
