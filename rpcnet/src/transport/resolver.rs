//! Resolves host names in threads of their own.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    thread,
};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Address, address::strip_brackets};

/// The maximum number of lookups that run at the same time, as many as the blocking threads of a tokio runtime. Each one
/// occupies a thread until the system's resolver returns, which can take half a minute.
const LOOKUPS_MAX: usize = 512;

/// Resolves host names with a blocking function.
///
/// The lookups do not use tokio's blocking threads: if the program occupies all of them, no connection could be opened. A
/// lookup cannot be cancelled. Callers with the same name therefore share it, so that a hanging resolver does not occupy more
/// and more threads.
struct Resolver {
    look_up: fn(&str) -> io::Result<Vec<SocketAddr>>,
    in_progress: Mutex<BTreeMap<String, watch::Receiver<Option<LookupResult>>>>,
}

/// The error is stored as kind and text, because an [`io::Error`] cannot be cloned.
type LookupResult = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

static SYSTEM_RESOLVER: Resolver = Resolver::new(look_up);

/// Resolves `host:port`. The system's resolver also converts the name of an interface in the zone of an IPv6 address.
fn look_up(name: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = name.rsplit_once(':').unwrap_or((name, ""));
    let host = strip_brackets(host);

    match (format!("{host}:{port}").to_socket_addrs(), host.split_once('%')) {
        (Ok(addrs), _) => Ok(addrs.collect()),
        (Err(error), None) => Err(error),
        (Err(_), Some((ip, zone))) => {
            let message =
                format!("`{zone}` is not a network interface of this host, or {ip} is not link-local");
            Err(io::Error::new(io::ErrorKind::NotFound, message))
        }
    }
}

impl Resolver {
    const fn new(look_up: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        Self { look_up, in_progress: Mutex::new(BTreeMap::new()) }
    }

    async fn resolve(&'static self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut lookup = self.join_lookup(name)?;
        let result = lookup.wait_for(Option::is_some).await;
        match result.as_deref() {
            Ok(Some(Ok(addrs))) => Ok(addrs.clone()),
            Ok(Some(Err((kind, message)))) => Err(io::Error::new(*kind, message.clone())),
            Ok(None) | Err(_) => Err(io::Error::other("the thread that resolves the host name panicked")),
        }
    }

    /// Returns the running lookup of this name, or starts one.
    fn join_lookup(&'static self, name: &str) -> io::Result<watch::Receiver<Option<LookupResult>>> {
        let mut in_progress = self.in_progress.lock();
        // `has_changed` fails if the thread has panicked.
        if let Some(lookup) = in_progress.get(name).filter(|lookup| lookup.has_changed().is_ok()) {
            return Ok(lookup.clone());
        }
        if in_progress.len() >= LOOKUPS_MAX {
            let message = format!("{LOOKUPS_MAX} host names are already being resolved: retry later");
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
        }
        let (sender, lookup) = watch::channel(None);
        let key = name.to_owned();
        thread::Builder::new().name("rpcnet-resolver".to_owned()).spawn(move || {
            let result = (self.look_up)(&key).map_err(|error| (error.kind(), error.to_string()));
            self.in_progress.lock().remove(&key);
            sender.send_replace(Some(result));
        })?;
        in_progress.insert(name.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

/// Returns whether a lookup of this address is in progress.
pub(crate) fn is_resolving(address: &Address) -> bool {
    address.host_and_port().is_some_and(|name| SYSTEM_RESOLVER.in_progress.lock().contains_key(name))
}

/// Makes the lookup of `name` hang as long as the returned value exists.
#[cfg(test)]
pub(crate) fn hang_lookup(name: &str) -> impl Sized + use<> {
    let (sender, lookup) = watch::channel(None);
    SYSTEM_RESOLVER.in_progress.lock().insert(name.to_owned(), lookup);
    sender
}

impl Address {
    /// Returns the IP addresses of this address, in the order of the system's resolver. There is at least one.
    ///
    /// The lookup uses a thread of its own, not one of tokio's blocking threads. It has no timeout.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> std::io::Result<()> {
    /// use rpcnet::Address;
    ///
    /// let addrs = Address::from("localhost:7000").resolve().await?;
    /// assert!(addrs.iter().all(|addr| addr.ip().is_loopback() && addr.port() == 7000));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the address does not have the form `host:port`, or if the system cannot resolve the host name.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        self.check_form()?;
        if let Some(addr) = self.socket_addr() {
            return Ok(vec![addr]);
        }
        let Some(name) = self.host_and_port() else {
            let message = format!("{self} is a Unix domain socket, which this transport does not support");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        };
        let addrs = SYSTEM_RESOLVER.resolve(name).await?;
        if addrs.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the host name has no IP address"));
        }
        Ok(addrs)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn resolves_host_names_while_all_blocking_threads_are_busy() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
        let runtime = runtime.expect("the system provides the resources of a runtime");
        let (release, released) = std::sync::mpsc::channel::<()>();
        runtime.block_on(async {
            let blocked = tokio::task::spawn_blocking(move || released.recv());
            let addrs = Address::from("localhost:80").resolve().await.expect("the system knows this name");
            assert!(addrs.iter().all(|addr| addr.ip().is_loopback()), "{addrs:?}");
            drop(release);
            let _ = blocked.await;
        });
    }

    #[tokio::test]
    async fn callers_with_the_same_name_share_one_lookup() {
        static LOOKUPS: AtomicU32 = AtomicU32::new(0);
        static GATE: Mutex<()> = Mutex::new(());
        static RESOLVER: Resolver = Resolver::new(|_| {
            LOOKUPS.fetch_add(1, Ordering::SeqCst);
            drop(GATE.lock());
            Err(io::Error::new(io::ErrorKind::NotFound, "unknown"))
        });
        let results = {
            let _closed = GATE.lock();
            let lookups =
                [(); 3].map(|()| RESOLVER.join_lookup("a.example:80").expect("a thread is available"));
            assert!(lookups.iter().all(|lookup| lookup.borrow().is_none()));
            lookups
        };
        for mut lookup in results {
            let result = lookup.wait_for(Option::is_some).await.expect("the thread does not panic").clone();
            assert_eq!(result, Some(Err((io::ErrorKind::NotFound, "unknown".to_owned()))));
        }
        assert_eq!(LOOKUPS.load(Ordering::SeqCst), 1);
        assert!(RESOLVER.resolve("a.example:80").await.is_err());
        assert_eq!(LOOKUPS.load(Ordering::SeqCst), 2, "the next caller starts a new lookup");
    }
}
