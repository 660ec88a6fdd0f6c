//! The methods of the platform.

use std::{collections::BTreeMap, io, path::PathBuf};

use rpcnet_app::prelude::*;
use tokio::{fs, io::AsyncWriteExt, sync::mpsc};

#[rpc_trait]
pub(crate) trait Videos {
    /// Encodes a video of the calling tenant, and returns its path.
    async fn encode(&self, ctx: Context, request_id: Uuid, title: String) -> rpcnet::Result<String>;
}

pub(crate) struct Encoder {
    /// Gets the tenant of each video.
    pub(crate) usage: mpsc::Sender<String>,
}

impl Videos for Encoder {
    async fn encode(&self, ctx: Context, _: Uuid, title: String) -> rpcnet::Result<String> {
        let tenant = ctx.identity().ok_or("the call has no tenant")?;
        if title.is_empty() || !title.chars().all(char::is_alphanumeric) {
            return Err("a title must consist of letters and digits".into());
        }

        self.usage.send(tenant.to_string()).await?;
        Ok(format!("{tenant}/{title}.mp4"))
    }
}

#[rpc_trait]
pub(crate) trait Billing {
    /// Returns the number of videos of each tenant.
    #[rpc(read)]
    async fn usage(&self) -> rpcnet::Result<BTreeMap<String, u64>>;
}

/// A file with one line per video. It takes the place of a database that the workers share.
#[derive(Clone)]
pub(crate) struct Ledger(pub(crate) PathBuf);

impl Ledger {
    pub(crate) async fn append(&self, tenants: Vec<String>) -> io::Result<()> {
        let mut file = fs::File::options().create(true).append(true).open(&self.0).await?;
        file.write_all((tenants.join("\n") + "\n").as_bytes()).await?;
        file.flush().await
    }
}

impl Billing for Ledger {
    async fn usage(&self) -> rpcnet::Result<BTreeMap<String, u64>> {
        let text = match fs::read_to_string(&self.0).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text?,
        };

        let mut usage = BTreeMap::new();
        for tenant in text.lines() {
            *usage.entry(tenant.to_owned()).or_default() += 1;
        }
        Ok(usage)
    }
}
