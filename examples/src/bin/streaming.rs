//! Unary calls and streams in each direction, and a stream that continues when its worker is killed.

use std::{process::Stdio, time::Duration};

use rpcnet::CallInvoker;
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

#[rpc_trait]
trait Log {
    /// Unary: one request, one response.
    #[rpc(read)]
    async fn len(&self) -> rpcnet::Result<usize>;

    /// Server streaming: returns the lines from index `from`.
    #[rpc(read)]
    async fn read(&self, from: usize) -> rpcnet::Result<Streaming<String>>;

    /// Client streaming: adds all lines, or none if the stream is incomplete. Returns the new length of the log.
    async fn append(&self, lines: Streaming<String>) -> rpcnet::Result<usize>;

    /// Bidirectional streaming: returns the number of matching lines for each word.
    #[rpc(read)]
    async fn search(&self, words: Streaming<String>) -> rpcnet::Result<Streaming<usize>>;
}

#[derive(Default, Clone)]
struct LogService {
    lines: std::sync::Arc<parking_lot::Mutex<Vec<String>>>,
}

impl Log for LogService {
    async fn len(&self) -> rpcnet::Result<usize> {
        Ok(self.lines.lock().len())
    }

    async fn read(&self, from: usize) -> rpcnet::Result<Streaming<String>> {
        let lines = self.lines.lock().get(from..).unwrap_or_default().to_vec();
        Ok(Streaming::iter(lines))
    }

    async fn append(&self, mut lines: Streaming<String>) -> rpcnet::Result<usize> {
        let mut new = Vec::new();
        while let Some(line) = lines.next().await {
            new.push(line?); // an error: the stream is incomplete, so add nothing
        }
        let mut all = self.lines.lock();
        all.extend(new);
        Ok(all.len())
    }

    async fn search(&self, words: Streaming<String>) -> rpcnet::Result<Streaming<usize>> {
        let log = self.clone();
        Ok(words.try_map(move |word| Ok(log.lines.lock().iter().filter(|line| line.contains(&word)).count())))
    }
}

#[derive(Serialize, Deserialize)]
struct Token {
    text: String,
    /// The process that has generated the token.
    worker: u32,
}

#[rpc_trait]
trait Model {
    /// Continues a text. If the worker stops, the client calls another one, and passes all texts that it has received.
    #[rpc(read, resume = "so_far", cursor = "text")]
    async fn generate(&self, so_far: Vec<String>) -> rpcnet::Result<Streaming<Token>>;
}

struct ModelService;

impl Model for ModelService {
    async fn generate(&self, so_far: Vec<String>) -> rpcnet::Result<Streaming<Token>> {
        let words = "The reader sees one stream, although its first worker is killed after the third token."
            .split(' ');
        let (sender, tokens) = Streaming::channel(1);

        tokio::spawn(async move {
            for word in words.skip(so_far.len()) {
                tokio::time::sleep(Duration::from_millis(50)).await;
                if sender.send(Token { text: word.to_owned(), worker: std::process::id() }).await.is_err() {
                    return;
                }
            }
            sender.finish();
        });
        Ok(tokens)
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    if std::env::args().any(|argument| argument == "worker") {
        return run_worker().await;
    }

    let (first, address) = start_worker().await?;
    use_each_kind_of_call(LogClient::connect(&*address).await?).await?;

    let (second, second_address) = start_worker().await?;
    let workers = format!("{address},{second_address}");
    let model = ModelClient::new(App::from_vars([("RPCNET_WORKERS", &*workers)])?.connect().await?);
    kill_a_worker_during_a_stream(model, [first, second]).await
}

/// Prints its address, and serves until its parent ends.
async fn run_worker() -> rpcnet::Result<()> {
    let app = App::from_vars([("RPCNET_LABEL", "worker")])?.bind().await?;
    println!("{}", app.server().ok_or("a worker has a server")?.local_addr());

    let parent_ended = async { drop(tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await) };
    let app = app.service(LogServer::new(LogService::default())).service(ModelServer::new(ModelService));
    app.run_until(parent_ended).await?;
    Ok(())
}

async fn start_worker() -> rpcnet::Result<(Child, String)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("worker").env("RUST_LOG", "warn").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut worker = command.kill_on_drop(true).spawn()?;

    let output = BufReader::new(worker.stdout.take().ok_or("the worker has no output")?);
    let address = output.lines().next_line().await?.ok_or("the worker has not started")?;
    Ok((worker, address))
}

async fn kill_a_worker_during_a_stream(
    model: ModelClient<impl CallInvoker>,
    mut workers: [Child; 2],
) -> rpcnet::Result<()> {
    let mut tokens = model.generate(Vec::new()).await?;
    let mut words = Vec::new();

    while let Some(token) = tokens.next().await {
        let token = token?;
        words.push(token.text);

        if words.len() == 3 {
            let worker = workers.iter_mut().find(|worker| worker.id() == Some(token.worker));
            worker.ok_or("unknown worker")?.kill().await?;
            println!("resumable stream: SIGKILL for the worker after {:?}", words.join(" "));
        }
    }
    println!("resumable stream: {}", words.join(" "));
    Ok(())
}

async fn use_each_kind_of_call(log: LogClient) -> rpcnet::Result<()> {
    let lines = ["order 1 created", "order 1 paid", "order 2 created"].map(str::to_owned);
    println!("client streaming: the log has {} lines", log.append(Streaming::iter(lines)).await?);
    println!("unary: {} lines", log.len().await?);

    let mut read = log.read(1).await?;
    while let Some(line) = read.next().await {
        println!("server streaming: {}", line?);
    }

    let (words, stream) = Streaming::channel(1);
    let mut counts = log.search(stream).await?;
    for word in ["created", "paid"] {
        words.send(word.to_owned()).await?;
        let count = counts.next().await.transpose()?.unwrap_or_default();
        println!("bidirectional: {word}: {count}");
    }
    words.finish();
    println!("bidirectional: end of the stream: {:?}", counts.next().await.transpose()?);

    let (incomplete, stream) = Streaming::channel(1);
    let append = tokio::spawn({
        let log = log.clone();
        async move { log.append(stream).await }
    });
    incomplete.send("order 2 paid".to_owned()).await?;
    drop(incomplete); // without `finish`
    if let Err(error) = append.await? {
        println!("incomplete stream: {error}");
    }
    println!("the log still has {} lines", log.len().await?);
    Ok(())
}
