//! The worker process.

use std::{
    error::Error,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rpcnet_app::prelude::*;
use tokio::task::JoinSet;

use crate::{
    breakage::{Fault, FaultServer},
    child::ReadyMessage,
    compression::{
        CHUNK_BYTES_MAX, CompressError, CompressResponse, CompressedChunk, Compression, CompressionServer,
    },
    overload::{Archive, ArchiveServer, DISK_SLOTS, STORE_TIME},
};

/// Joins the cluster, and serves [`Compression`] until the process exits.
pub(crate) async fn run(label: String, seeds: Vec<SocketAddr>) -> Result<(), Box<dyn Error>> {
    let settings = App::from_vars([("RPCNET_LABEL", &label)])?.tag("role", "worker");
    let app = settings.with_node(|node| node.seeds(seeds)).bind().await?;
    ReadyMessage::of(&app).print()?;

    let service = CompressionService { label, is_broken: Arc::default() };
    app.service(CompressionServer::new(service.clone()))
        .service(ArchiveServer::new(service.clone()))
        .service(FaultServer::new(service))
        .slots("disk", DISK_SLOTS, ["Archive/store"])
        .run_until(std::future::pending()) // the parent process handles Ctrl-C
        .await?;
    Ok(())
}

#[derive(Clone)]
struct CompressionService {
    label: String,
    is_broken: Arc<AtomicBool>,
}

impl Fault for CompressionService {
    async fn set_broken(&self, is_broken: bool) -> rpcnet::Result<()> {
        self.is_broken.store(is_broken, Ordering::Relaxed);
        Ok(())
    }
}

impl Archive for CompressionService {
    async fn store(&self) -> rpcnet::Result<()> {
        tokio::time::sleep(STORE_TIME).await;
        Ok(())
    }
}

impl Compression for CompressionService {
    async fn compress(&self, chunk: Bytes) -> Result<CompressResponse, CompressError> {
        if self.is_broken.load(Ordering::Relaxed) {
            return Err(CompressError::DiskFull);
        }
        if chunk.len() > CHUNK_BYTES_MAX {
            return Err(CompressError::TooLarge { bytes: chunk.len() });
        }
        // Runs on a blocking thread, so that the network threads can respond to heartbeats. If the call is cancelled before a
        // thread is free, the set is dropped and the chunk is not compressed.
        let mut tasks = JoinSet::new();
        tasks.spawn_blocking(move || CompressedChunk::from_bytes(&chunk));
        match tasks.join_next().await {
            Some(Ok(compressed)) => Ok(CompressResponse { worker: self.label.clone(), chunk: compressed }),
            Some(Err(error)) => Err(CompressError::TaskFailed(error.to_string())),
            None => unreachable!("the set holds one task"),
        }
    }
}
