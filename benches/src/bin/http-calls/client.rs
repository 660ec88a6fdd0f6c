//! A minimal HTTP/1.1 client. It costs less than either server, so that the servers limit the calls per second.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    task::JoinSet,
};

use crate::{BoxError, servers::PATH};

/// A connection that repeats one request.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    request: String,
    line: String,
    body: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr, json: &str) -> Result<Self, BoxError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;

        let request = format!(
            "POST {PATH} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: http-calls\r\nAccept: */*\r\n\
             Accept-Encoding: gzip\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}",
            json.len()
        );
        Ok(Self { stream: BufReader::new(stream), request, line: String::new(), body: Vec::new() })
    }

    /// Sends the request, and returns the body of the response. Returns an error unless its status is 200.
    pub(crate) async fn call(&mut self) -> Result<&str, BoxError> {
        self.stream.write_all(self.request.as_bytes()).await?;

        let status = self.read_line().await?;
        if status != "HTTP/1.1 200 OK" {
            return Err(format!("a call failed: `{status}`").into());
        }

        let mut length = None;
        loop {
            match self.read_line().await?.split_once(": ") {
                Some(("content-length", value)) => length = Some(value.parse()?),
                Some(_) => {}
                None => break,
            }
        }

        self.body.resize(length.ok_or("the response has no `Content-Length`")?, 0);
        self.stream.read_exact(&mut self.body).await?;
        Ok(str::from_utf8(&self.body)?)
    }

    async fn read_line(&mut self) -> Result<&str, BoxError> {
        self.line.clear();
        self.stream.read_line(&mut self.line).await?;
        Ok(self.line.trim_end())
    }
}

/// Makes one call after the other on each connection, for about `length`. Returns the number of calls, and the exact time.
pub(crate) async fn drive(
    connections: Vec<Connection>,
    length: Duration,
) -> Result<(u64, Duration), BoxError> {
    let started_at = Instant::now();

    let mut tasks = JoinSet::new();
    for mut connection in connections {
        tasks.spawn(async move {
            let mut calls = 0;
            while started_at.elapsed() < length {
                connection.call().await?;
                calls += 1;
            }
            Ok::<u64, BoxError>(calls)
        });
    }

    let calls = tasks.join_all().await.into_iter().sum::<Result<_, _>>()?;
    Ok((calls, started_at.elapsed()))
}
