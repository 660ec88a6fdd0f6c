//! Lets worker 0 appear to be of release 0.2.1, whose hello ends before the terms of a handover.

use std::{io, sync::Arc};

use rpcnet::{
    Address,
    transport::{BoxFuture, BoxStream, Listener, Transport},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::run::Run;

/// The length of a hello without its extension. Its last two bytes are the length of the extension.
const HELLO_BYTES: usize = 26;
const TERMS_BYTES: u16 = 16;

/// The transport of a client process.
#[derive(Debug)]
pub(super) struct CallerHost {
    pub(super) host: Arc<dyn Transport>,
    pub(super) run: Arc<Run>,
}

impl Transport for CallerHost {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        let old_ip =
            self.run.worker_ips.lock().get(&0).copied().filter(|_| self.run.plan.has_earlier_release);
        if old_ip.is_none_or(|ip| !to.to_string().starts_with(&format!("{ip}:"))) {
            return self.host.connect(to);
        }

        Box::pin(async move {
            let (near, far) = tokio::io::duplex(64 << 10);
            tokio::spawn(forward_without_terms(far, self.host.connect(to).await?));
            Ok(Box::new(near) as BoxStream)
        })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(at)
    }
}

async fn forward_without_terms(mut client: DuplexStream, mut server: BoxStream) -> io::Result<()> {
    let mut hello = [0; HELLO_BYTES];
    client.read_exact(&mut hello).await?;
    server.write_all(&hello).await?;

    server.read_exact(&mut hello[..HELLO_BYTES - 2]).await?;
    let length = server.read_u16_le().await?;
    let mut extension = vec![0; length.into()];
    server.read_exact(&mut extension).await?;

    client.write_all(&hello[..HELLO_BYTES - 2]).await?;
    client.write_u16_le(length - TERMS_BYTES).await?;
    client.write_all(&extension[..usize::from(length - TERMS_BYTES)]).await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
