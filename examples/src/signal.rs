//! The request to stop a program: Ctrl-C, and on Unix also SIGTERM.

use std::io;

const SIGINT: u8 = 2;

/// Installs the handlers at once, and returns a future that completes with the number of the first signal.
#[cfg(unix)]
pub fn stop_signal() -> io::Result<impl Future<Output = u8>> {
    use tokio::signal::unix::{SignalKind, signal};

    const SIGTERM: u8 = 15;

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;

    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => SIGINT,
            _ = terminate.recv() => SIGTERM,
        }
    })
}

/// Installs the handler at once, and returns a future that completes with the number of SIGINT after Ctrl-C.
#[cfg(windows)]
pub fn stop_signal() -> io::Result<impl Future<Output = u8>> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;

    Ok(async move {
        interrupt.recv().await;
        SIGINT
    })
}
