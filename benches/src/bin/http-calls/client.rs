//! A minimal HTTP/1.1 client. It costs less than either server, so that the servers limit the calls per second.
//!
//! The program `compare` includes this file.

use std::{fmt::Write, net::SocketAddr};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::BoxError;

pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    address: SocketAddr,
    request: String,
    line: String,
    body: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Self, BoxError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;

        let stream = BufReader::new(stream);
        Ok(Self { stream, address, request: String::new(), line: String::new(), body: Vec::new() })
    }

    /// Sends a request with these further header lines, and returns the body of the response. Returns an error unless its status is 200.
    pub(crate) async fn post(&mut self, path: &str, headers: &str, json: &str) -> Result<&str, BoxError> {
        self.request.clear();
        write!(
            self.request,
            "POST {path} HTTP/1.1\r\nHost: {}\r\nUser-Agent: http-calls\r\nAccept: */*\r\n\
             {headers}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}",
            self.address,
            json.len()
        )?;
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
