//! The connection of a child process to its parent: reports its addresses, and exits together with the parent.

use std::{
    io::{self, Read, Write},
    net::SocketAddr,
};

use rpcnet_app::prelude::*;

/// The addresses of a child process, which it prints to its standard output when it is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadyMessage {
    /// The address of the RPC server.
    pub(crate) rpc_addr: SocketAddr,
    /// The address for gossip.
    pub(crate) gossip_addr: SocketAddr,
}

impl ReadyMessage {
    /// Returns the addresses of a worker or a gateway.
    pub(crate) fn of(app: &App) -> Self {
        let rpc_addr = app.server().and_then(|server| server.local_addr().socket_addr());
        Self { rpc_addr: rpc_addr.expect("`bind` opens a TCP port"), gossip_addr: app.node().local_addr() }
    }

    /// Prints the message for the parent.
    pub(crate) fn print(self) -> io::Result<()> {
        let Self { rpc_addr: rpc, gossip_addr: gossip } = self;
        writeln!(io::stdout(), "ready {rpc} {gossip}")
    }

    /// Parses a line. Returns `None` if it is not a ready message.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut addrs = line.trim_end().strip_prefix("ready ")?.split(' ').map(|addr| addr.parse().ok());
        let ready = Self { rpc_addr: addrs.next()??, gossip_addr: addrs.next()?? };
        addrs.next().is_none().then_some(ready)
    }
}

/// Exits when the parent exits, even if the parent was killed: the system then closes the standard input of this process.
///
/// Uses a separate thread, so that a busy runtime does not delay the exit.
pub(crate) fn exit_with_parent() {
    std::thread::spawn(|| {
        let mut stdin = io::stdin().lock();
        while stdin.read(&mut [0; 64]).is_ok_and(|read| read > 0) {}
        std::process::exit(0);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_complete_messages() {
        let ready = ReadyMessage {
            rpc_addr: "127.0.0.1:1".parse().unwrap(),
            gossip_addr: "[::1]:2".parse().unwrap(),
        };
        assert_eq!(ReadyMessage::parse("ready 127.0.0.1:1 [::1]:2\n"), Some(ready));
        for line in ["", "ready", "ready 127.0.0.1:1", "ready 127.0.0.1:1 [::1]:2 3", "127.0.0.1:1 [::1]:2"] {
            assert_eq!(ReadyMessage::parse(line), None, "{line:?}");
        }
    }
}
