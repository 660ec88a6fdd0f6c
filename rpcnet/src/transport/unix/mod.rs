//! Unix domain sockets: connections between processes on one host, with access control by file permissions.

mod socket_file;
#[cfg(test)]
mod tests;

use std::{
    ffi::OsStr,
    io::{self, ErrorKind},
    os::unix::{ffi::OsStrExt, net::SocketAddr},
    path::Path,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::net::{UnixListener, UnixStream};

use self::socket_file::SocketFile;
use super::{
    AcceptedConnection, Address, BoxFuture, BoxStream, Listener, Peer, Transport,
    address::{display_socket_name, is_abstract_socket},
};

/// Unix domain sockets, for addresses of the form `unix:` and a path.
///
/// Servers and channels select this transport by default for such an address. If you set it explicitly, every other address
/// is rejected.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::{Channel, Server};
///
/// # let temp_dir = tempfile::tempdir()?;
/// # let directory = temp_dir.path();
/// let socket = directory.join("echo.sock");
/// let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) }).bind(&socket).await?;
/// let address = server.local_addr();    // "unix:" followed by the path
/// # let serving =
/// tokio::spawn(server.serve());
///
/// let channel = Channel::connect(address).await?;
/// assert_eq!(channel.call("echo", "hello").await?, "hello");
/// # serving.abort();
/// # let _ = serving.await;
/// assert!(!socket.exists(), "the server removes the file when it stops");
/// # Ok(()) }
/// ```
///
/// # Permissions
///
/// A client needs write permission for the socket file and search permission for all directories above it. The mode of a
/// new socket file depends on the umask of the server, usually `rwxr-xr-x`: only the server's own user can connect. To
/// allow other users, or to be independent of the umask, put the socket into a directory with suitable permissions. The
/// data is not encrypted, but it never leaves the host.
///
/// An abstract socket (`unix:@name`) has no file and no permissions: every process in the same network namespace can
/// connect, as with TCP on the loopback interface. Abstract sockets exist only on Linux.
///
/// # The socket file
///
/// `bind` creates the file. The server removes it when it stops or starts its graceful shutdown.
///
/// A server that was killed leaves the file behind. The next `bind` removes it if no process is listening on it. If a
/// process is listening, `bind` returns an error that names the process. A file that is not a socket is never removed. To
/// prevent a race between servers that start at the same time, `bind` holds a lock (`flock`) on the directory.
///
/// The operating system limits the length of the path: 107 bytes on Linux, 103 on macOS and the BSDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Unix;

/// The initial delay before a client retries if the server's queue of new connections is full. The system does not signal
/// when the queue has space. Accepting a connection takes microseconds.
const CONNECT_RETRY_DELAY_MIN: Duration = Duration::from_millis(1);

/// The maximum delay between two retries. Short enough that a user does not notice it.
const CONNECT_RETRY_DELAY_MAX: Duration = Duration::from_millis(50);

impl Unix {
    /// Creates the transport.
    pub fn new() -> Self {
        Self
    }
}

impl Transport for Unix {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let name = socket_name(to)?;
            let stream = connect_with_retry(name).await.map_err(|error| connect_error(name, error))?;
            Ok(Box::new(stream) as BoxStream)
        })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (listener, file) = socket_file::bind(socket_name(at)?).await?;
            Ok(Box::new(UnixSocketListener { _file: file, listener, address: at.clone() })
                as Box<dyn Listener>)
        })
    }
}

/// Retries while the server's queue of new connections is full. With TCP, the system waits in this case. With Unix domain
/// sockets, a non-blocking connect fails immediately.
async fn connect_with_retry(name: &Path) -> io::Result<UnixStream> {
    let mut delay = CONNECT_RETRY_DELAY_MIN;
    loop {
        match UnixStream::connect(name).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => tokio::time::sleep(delay).await,
            result => return result,
        }
        delay = (2 * delay).min(CONNECT_RETRY_DELAY_MAX);
    }
}

/// Explains a failed connection. If no server is listening, the kind is always `ConnectionRefused`, as with TCP.
fn connect_error(name: &Path, error: io::Error) -> io::Error {
    let socket = display_socket_name(name);
    let (kind, message) = match error.kind() {
        ErrorKind::NotFound => {
            (ErrorKind::ConnectionRefused, format!("no server is listening: {socket} does not exist"))
        }
        ErrorKind::ConnectionRefused if !is_abstract_socket(name) && !socket_file::is_socket(name) => {
            (ErrorKind::ConnectionRefused, format!("no server is listening: {socket} is not a socket"))
        }
        ErrorKind::ConnectionRefused => {
            (ErrorKind::ConnectionRefused, format!("no server is listening at {socket}"))
        }
        ErrorKind::PermissionDenied => {
            let fix = "write permission for the socket and search permission for the directories above it";
            (ErrorKind::PermissionDenied, format!("permission denied for {socket}: this user needs {fix}"))
        }
        kind => (kind, format!("{socket}: {error}")),
    };
    io::Error::new(kind, message)
}

/// Returns the path of a socket, or the name of an abstract socket after a zero byte. Rejects names that the system does
/// not support.
fn socket_name(address: &Address) -> io::Result<&Path> {
    let invalid = |message| Err(io::Error::new(ErrorKind::InvalidInput, message));
    let Some(name) = address.unix_socket_name() else {
        return invalid(format!("{address} is not a Unix domain socket: use `unix:` followed by a path"));
    };
    if is_abstract_socket(name) && !cfg!(any(target_os = "linux", target_os = "android")) {
        let message = format!("{address} is an abstract socket, which only Linux supports");
        return Err(io::Error::new(ErrorKind::Unsupported, message));
    }
    let bytes = name.as_os_str().as_bytes();
    let bytes = bytes.strip_prefix(b"\0").unwrap_or(bytes);
    if bytes.is_empty() {
        return invalid(format!("`{address}` has no path: use for example `unix:/run/name.sock`"));
    }
    if bytes.contains(&0) {
        return invalid(format!("{address:?} contains a zero byte"));
    }
    // After the checks above, only the length can be invalid. The standard library does not expose the system's limit.
    if SocketAddr::from_pathname(OsStr::from_bytes(bytes)).is_err() {
        return invalid(format!(
            "the path of the Unix domain socket is too long: {} has {} bytes (limit: 107 on Linux, 103 on macOS)",
            display_socket_name(name),
            bytes.len()
        ));
    }
    Ok(name)
}

/// Returns the process that the system reports for the other end of `stream`.
fn stream_peer(stream: &UnixStream) -> Peer {
    let cred = stream.peer_cred().ok();
    // The system reports 0 for a process in another PID namespace.
    let pid =
        cred.and_then(|cred| cred.pid()).and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid != 0);
    Peer::Process { pid, uid: cred.map(|cred| cred.uid()) }
}

#[derive(Debug)]
struct UnixSocketListener {
    /// Declared before `listener`, so that it is dropped first. A file without a listening socket could be taken for a
    /// stale one and be removed by another server.
    _file: Option<SocketFile>,
    listener: UnixListener,
    address: Address,
}

impl Listener for UnixSocketListener {
    fn address(&self) -> Address {
        self.address.clone()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        let (stream, _) = ready!(self.listener.poll_accept(cx))?;
        let peer = stream_peer(&stream);
        Poll::Ready(Ok(AcceptedConnection::new(Box::new(stream), peer)))
    }
}
