//! The parts of an app that belong to the whole process: its name, its logs and its signals.

use std::io::{self, IsTerminal};

use tracing_subscriber::{EnvFilter, filter::LevelFilter};

/// The maximum length of the label of a node.
const LABEL_BYTES_MAX: usize = 64;

/// Returns the name of the host, or else that of the program's file.
pub(crate) fn default_label(host_name: Option<String>) -> String {
    let program = || Some(std::env::current_exe().ok()?.file_stem()?.to_string_lossy().into_owned());
    let name = host_name.or_else(program).unwrap_or_default();
    name[..name.floor_char_boundary(LABEL_BYTES_MAX)].to_owned()
}

/// Prints logs to the standard error, unless the program has a subscriber.
pub(crate) fn install_default_logs() {
    if tracing::dispatcher::has_been_set() {
        return;
    }

    let filter = EnvFilter::builder().with_default_directive(LevelFilter::INFO.into()).from_env_lossy();
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);

    // This fails only if another thread has just installed a subscriber.
    let _ = logs.with_ansi(io::stderr().is_terminal()).try_init();
}

/// Installs the handlers at once, and returns a future that completes after SIGTERM or Ctrl-C.
#[cfg(unix)]
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;

    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// Installs the handler at once, and returns a future that completes after Ctrl-C.
#[cfg(windows)]
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;

    Ok(async move {
        interrupt.recv().await;
    })
}
