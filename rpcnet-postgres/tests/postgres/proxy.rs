//! A proxy in front of the test's PostgreSQL that breaks a connection at a chosen statement.

use std::{io, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use rpcnet_postgres::test_server::TestPostgres;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UnixStream},
    sync::watch,
};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// Closes the connection instead of forwarding the statement.
    LoseRequest,
    /// Closes the connection when the response arrives.
    LoseResponse,
    /// Like `LoseResponse`, and closes all connections until `end_outage`.
    LoseResponseAndDatabase,
    /// Closes only the side of the client, so that PostgreSQL keeps waiting.
    HalfOpen,
    /// Forwards the statement, and never responds.
    Stall,
}

#[derive(Debug)]
pub(crate) struct Proxy {
    port: u16,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    socket: PathBuf,
    next_fault: Mutex<Option<(&'static str, Fault)>>,
    is_down: watch::Sender<bool>,
}

impl Proxy {
    pub(crate) async fn start(postgres: &TestPostgres) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = postgres.socket_folder().join(".s.PGSQL.5432");
        let state =
            Arc::new(State { socket, next_fault: Mutex::default(), is_down: watch::Sender::new(false) });

        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, Arc::clone(&shared)));
            }
        });
        Self { port, state }
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@{}/postgres", self.address())
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Applies the fault to the next statement that contains `text`.
    pub(crate) fn inject(&self, text: &'static str, fault: Fault) {
        assert!(self.has_injected(), "the previous fault did not happen");
        *self.state.next_fault.lock() = Some((text, fault));
    }

    pub(crate) fn has_injected(&self) -> bool {
        self.state.next_fault.lock().is_none()
    }

    pub(crate) fn end_outage(&self) {
        self.state.is_down.send_replace(false);
    }
}

async fn serve(client: TcpStream, state: Arc<State>) {
    let mut is_down = state.is_down.subscribe();
    tokio::select! {
        biased;
        _ = is_down.wait_for(|is_down| *is_down) => {}
        _ = forward(client, &state) => {}
    }
}

async fn forward(mut client: TcpStream, state: &State) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut server = UnixStream::connect(&state.socket).await?;
    let (mut request, mut response) = (vec![0; 8192], vec![0; 8192]);

    loop {
        tokio::select! {
            read = server.read(&mut response) => match read? {
                0 => return Ok(()),
                read => client.write_all(&response[..read]).await?,
            },
            read = client.read(&mut request) => {
                let bytes = &request[..read?];
                let text = String::from_utf8_lossy(bytes);
                let fault = state.next_fault.lock().take_if(|(pattern, _)| text.contains(*pattern));

                match fault {
                    Some((_, fault)) => return apply(fault, bytes, client, server, state).await,
                    None if bytes.is_empty() => return Ok(()),
                    None => server.write_all(bytes).await?,
                }
            }
        }
    }
}

async fn apply(
    fault: Fault,
    request: &[u8],
    client: TcpStream,
    mut server: UnixStream,
    state: &State,
) -> io::Result<()> {
    if !matches!(fault, Fault::LoseRequest | Fault::HalfOpen) {
        server.write_all(request).await?;
        server.read_u8().await?;
    }

    match fault {
        Fault::LoseRequest | Fault::LoseResponse => {}
        Fault::LoseResponseAndDatabase => drop(state.is_down.send_replace(true)),
        Fault::HalfOpen => {
            drop(client);
            server.read_to_end(&mut Vec::new()).await?;
        }
        Fault::Stall => std::future::pending().await,
    }
    Ok(())
}
