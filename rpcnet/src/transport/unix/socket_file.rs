//! The file of a listening socket: creates it, replaces the stale file of a killed server, and removes it at the end.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::net::{UnixListener, UnixSocket, UnixStream};

use super::stream_peer;
use crate::transport::{
    BACKLOG,
    address::{display_socket_name, is_abstract_socket},
};

/// The maximum number of attempts to lock a directory.
const LOCK_ATTEMPTS_MAX: u32 = 200;

/// The delay between two attempts. Together they take one second. Creating a socket takes less than a millisecond, so a
/// process that holds the lock for longer uses it for another purpose.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The file of a listening socket. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct SocketFile {
    /// Absolute, because the process may change its working directory.
    path: PathBuf,
    id: FileId,
}

/// The device and inode number, which distinguish the file from a later one at the same path. The kernel does not reuse the
/// inode number while the socket is open.
type FileId = (u64, u64);

impl SocketFile {
    /// Returns `None` if the file has already been removed.
    fn from_path(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        file_id(&path).map(|id| Self { path, id })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Another server may have replaced the file.
        if file_id(&self.path) == Some(self.id)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = ?self.path, %error, "cannot remove the socket file");
        }
    }
}

fn file_id(path: &Path) -> Option<FileId> {
    fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Returns whether the file at `path` is a socket. It may be stale.
pub(super) fn is_socket(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
}

/// Listens at a path or at the name of an abstract socket. Replaces the socket file of a server that was killed.
pub(super) async fn bind(name: &Path) -> io::Result<(UnixListener, Option<SocketFile>)> {
    let _lock = lock_directory(name).await;
    let listener = match open_listener(name) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            clear_stale_socket(name).await?;
            open_listener(name)
        }
        result => result,
    };
    let listener = listener.map_err(|error| bind_error(name, &error))?;
    Ok((listener, if is_abstract_socket(name) { None } else { SocketFile::from_path(name) }))
}

fn open_listener(name: &Path) -> io::Result<UnixListener> {
    let socket = UnixSocket::new_stream()?;
    socket.bind(name)?;
    socket.listen(BACKLOG)
}

/// Locks the directory of the socket while a server creates it.
///
/// Another server that starts at the same time could otherwise find the new file before the socket listens, take it for a
/// stale one and remove it. If the directory cannot be locked, the server starts without the lock and accepts this small
/// risk.
async fn lock_directory(name: &Path) -> Option<File> {
    let directory = parent_directory(name).filter(|directory| directory.is_dir())?;
    let directory = File::open(directory).ok()?;
    for _ in 0..LOCK_ATTEMPTS_MAX {
        match directory.try_lock() {
            Ok(()) => return Some(directory),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_RETRY_DELAY).await,
            Err(TryLockError::Error(_)) => return None,
        }
    }
    None
}

/// Returns the directory of the socket file, or `None` for an abstract socket.
fn parent_directory(name: &Path) -> Option<&Path> {
    let directory = name.parent().filter(|_| !is_abstract_socket(name))?;
    Some(if directory.as_os_str().is_empty() { Path::new(".") } else { directory })
}

/// Removes the socket file of a server that has ended. Returns an error if a process uses the socket, or if the file is not
/// a socket.
async fn clear_stale_socket(name: &Path) -> io::Result<()> {
    if !is_abstract_socket(name) && !is_socket(name) {
        let message = format!("{} already exists and is not a socket", display_socket_name(name));
        return Err(io::Error::new(ErrorKind::AlreadyExists, message));
    }
    let message = match UnixStream::connect(name).await {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => return remove_socket_file(name),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Ok(stream) => format!("{} is already listening there", stream_peer(&stream)),
        // For example a full queue, a datagram socket, or a socket without write permission.
        Err(error) => format!("another process uses the socket ({error})"),
    };
    Err(io::Error::new(ErrorKind::AddrInUse, message))
}

fn remove_socket_file(path: &Path) -> io::Result<()> {
    let result = fs::remove_file(path).or_else(|error| match error.kind() {
        ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    });
    match result {
        Ok(()) => {
            tracing::info!(?path, "removed the stale socket file of a server that has ended");
        }
        Err(error) => {
            let message = format!("cannot remove the stale socket file of a server that has ended: {error}");
            return Err(io::Error::new(error.kind(), message));
        }
    }
    Ok(())
}

pub(super) fn bind_error(name: &Path, error: &io::Error) -> io::Error {
    let Some(directory) = parent_directory(name).map(Path::display) else {
        return io::Error::new(error.kind(), format!("{}: {error}", display_socket_name(name)));
    };
    let message = match error.kind() {
        ErrorKind::NotFound => format!("there is no directory {directory}"),
        ErrorKind::NotADirectory => format!("{directory} is not a directory"),
        ErrorKind::PermissionDenied => format!("this user has no permission to create files in {directory}"),
        _ => format!("{}: {error}", display_socket_name(name)),
    };
    io::Error::new(error.kind(), message)
}
