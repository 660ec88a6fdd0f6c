//! Tests for what only Unix domain sockets have: socket files, a queue that rejects clients, and errors with paths.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::net::UnixListener as StdListener,
    path::Path,
    time::Duration,
};

use tokio::net::UnixSocket;

use super::{Unix, socket_file};
use crate::transport::{Address, Listener, Transport};

async fn listen(at: impl Into<Address>) -> io::Result<Box<dyn Listener>> {
    Unix.listen(&at.into()).await
}

async fn connect(to: impl Into<Address>) -> io::Result<()> {
    Unix.connect(&to.into()).await.map(drop)
}

/// Creates the file that a killed server leaves behind.
fn create_stale_socket(path: &Path) {
    drop(StdListener::bind(path).expect("the path is free"));
    assert!(path.exists());
}

#[tokio::test]
async fn a_stale_socket_refuses_connections_and_is_replaced() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = directory.path().join("stale.sock");
    create_stale_socket(&path);
    let error = connect(&path).await.expect_err("no server is listening");
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    let listener = listen(&path).await.expect("the stale file is replaced");
    connect(&path).await.expect("the server is listening");
    drop(listener);
    assert!(!path.exists());
}

#[tokio::test]
async fn listening_fails_if_another_server_uses_the_socket() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = directory.path().join("live.sock");
    let first = listen(&path).await.expect("the path is free");
    let error = listen(&path).await.expect_err("the first server is listening");
    assert_eq!(error.kind(), ErrorKind::AddrInUse);
    let process = format!("process {} of user", std::process::id());
    assert!(error.to_string().contains(&process), "{error}");
    connect(&path).await.expect("the first server is still listening");
    drop(first);
}

#[tokio::test]
async fn a_file_that_is_not_a_socket_is_never_removed() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = directory.path().join("data");
    fs::write(&path, "data").expect("the directory is writable");
    for path in [path.as_path(), directory.path()] {
        let error = listen(path).await.expect_err("the path is not a socket");
        assert_eq!(error.kind(), ErrorKind::AlreadyExists);
        assert!(error.to_string().contains("not a socket"), "{error}");
        let error = connect(path).await.expect_err("the path is not a socket");
        assert!(error.to_string().contains("not a socket"), "{error}");
    }
    let link = directory.path().join("link");
    std::os::unix::fs::symlink(directory.path().join("missing"), &link).expect("the directory is writable");
    let error = listen(link.as_path()).await.expect_err("the path is a symbolic link");
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs::read_to_string(&path).expect("the file exists"), "data");
}

#[tokio::test]
async fn a_listener_does_not_remove_the_socket_file_of_another_listener() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = directory.path().join("replaced.sock");
    let first = listen(&path).await.expect("the path is free");
    fs::remove_file(&path).expect("the file exists");
    let second = listen(&path).await.expect("the path is free again");
    drop(first);
    connect(&path).await.expect("the second server is listening");
    drop(second);
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_one_of_several_starting_servers_takes_over_a_stale_socket() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    for round in 0..5 {
        let path = directory.path().join(format!("{round}.sock"));
        create_stale_socket(&path);
        let servers: Vec<_> = (0..8).map(|_| tokio::spawn(listen(path.clone()))).collect();
        let mut listeners = Vec::new();
        for server in servers {
            match server.await.expect("the task does not panic") {
                Ok(listener) => listeners.push(listener),
                Err(error) => assert_eq!(error.kind(), ErrorKind::AddrInUse, "{error}"),
            }
        }
        assert_eq!(listeners.len(), 1);
        connect(&path).await.expect("one server is listening");
    }
}

/// The clock is paused: it advances only when all tasks wait, so the clients have reached the full queue after the sleep.
#[tokio::test(start_paused = true)]
async fn clients_wait_while_the_queue_of_the_server_is_full() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = directory.path().join("busy.sock");
    let socket = UnixSocket::new_stream().expect("the system supports Unix domain sockets");
    socket.bind(&path).expect("the path is free");
    let listener = socket.listen(0).expect("the socket is bound");
    let mut clients: Vec<_> = (0..4).map(|_| tokio::spawn(connect(path.clone()))).collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(clients.iter().any(|client| !client.is_finished()), "the queue has no space for four clients");
    for _ in 0..4 {
        listener.accept().await.expect("a client connects");
    }
    for client in clients.drain(..) {
        client.await.expect("the task does not panic").expect("the server accepted the connection");
    }
}

#[tokio::test]
async fn errors_for_invalid_socket_names_contain_the_reason() {
    let long = format!("unix:/tmp/{}", "x".repeat(120));
    let cases = [
        (long.as_str(), "too long"),
        ("unix:", "has no path"),
        ("unix:@", if cfg!(target_os = "linux") { "has no path" } else { "only Linux" }),
        ("unix:/tmp/a\0b", "zero byte"),
    ];
    for (text, reason) in cases {
        let results = [connect(text).await, listen(text).await.map(drop)];
        for error in results.map(|result| result.expect_err(reason)) {
            assert!(error.to_string().contains(reason), "{text:?}: {error}");
        }
    }
}

#[tokio::test]
async fn the_error_for_a_missing_directory_contains_its_path() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let missing = directory.path().join("missing");
    let error = listen(missing.join("x.sock")).await.expect_err("the directory does not exist");
    assert_eq!(
        (error.kind(), error.to_string()),
        (ErrorKind::NotFound, format!("there is no directory {}", missing.display()))
    );
    fs::write(&missing, "").expect("the parent directory is writable");
    let error = listen(missing.join("x.sock")).await.expect_err("the path is a file");
    assert!(error.to_string().contains(&format!("{} is not a directory", missing.display())), "{error}");
}

/// Tests the messages alone: the tests may run as root, who has every permission.
#[test]
fn permission_errors_contain_the_path() {
    let denied = io::Error::from(ErrorKind::PermissionDenied);
    let error = socket_file::bind_error(Path::new("/run/x.sock"), &denied);
    assert_eq!(error.to_string(), "this user has no permission to create files in /run");
    let error = super::connect_error(Path::new("/run/x.sock"), denied);
    assert!(error.to_string().starts_with("permission denied for /run/x.sock"), "{error}");
}

/// The race itself is too rare to test, so this test checks that the servers respect the lock.
#[tokio::test(start_paused = true)]
async fn a_server_waits_for_the_lock_on_the_directory() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let path = directory.path().join("stale.sock");
    create_stale_socket(&path);
    let lock = fs::File::open(directory.path()).expect("the directory exists");
    lock.lock().expect("the directory is not locked");
    let server = tokio::spawn(listen(path.clone()));
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!server.is_finished(), "the server waits for the lock");
    let error = connect(&path).await.expect_err("the stale file is unchanged");
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    drop(lock);
    let _listener = server.await.expect("the task does not panic").expect("the stale file is replaced");
    connect(&path).await.expect("the server is listening");
}

#[tokio::test(start_paused = true)]
async fn a_server_starts_without_the_lock_if_another_process_keeps_it() {
    let directory = tempfile::tempdir().expect("cannot create a temporary directory");
    let lock = fs::File::open(directory.path()).expect("the directory exists");
    lock.lock().expect("the directory is not locked");
    let listener = listen(directory.path().join("x.sock")).await;
    assert!(listener.is_ok(), "{listener:?}");
}
