//! Uploads of files that are larger than a message.

use std::path::PathBuf;

use tempfile::TempDir;
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncWriteExt as _},
};

// ANCHOR: service
use rpcnet_app::prelude::*;

#[rpc_trait]
trait Images {
    /// Stores an image, and returns its id.
    async fn upload(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Uuid>;
}

struct ImageService {
    folder: PathBuf,
}

/// The maximum size of an image. The server must limit it: a stream can be endless.
const IMAGE_BYTES_MAX: usize = 1 << 30;

impl Images for ImageService {
    async fn upload(&self, mut chunks: Streaming<Bytes>) -> rpcnet::Result<Uuid> {
        let id = Uuid::new_v4();
        let partial = PartialFile(self.folder.join(format!("{id}.partial")));
        let (mut file, mut size) = (File::create(&partial.0).await?, 0);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?; // an error: the upload is incomplete
            size += chunk.len();
            if size > IMAGE_BYTES_MAX {
                return Err(AppError::msg(format!("the image is larger than {IMAGE_BYTES_MAX} bytes")));
            }
            file.write_all(&chunk).await?;
        }
        file.sync_all().await?;
        tokio::fs::rename(&partial.0, self.folder.join(id.to_string())).await?;
        Ok(id)
    }
}

/// Deletes an incomplete file, also if the call is cancelled. After the file was renamed, this has no effect.
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}
// ANCHOR_END: service

// ANCHOR: client
async fn upload_file(images: &ImagesClient, path: &std::path::Path) -> rpcnet::Result<Uuid> {
    let mut file = File::open(path).await?;
    let (sender, chunks) = Streaming::channel(4);
    let send_chunks = async move {
        loop {
            let mut chunk = Vec::with_capacity(64 << 10);
            if file.read_buf(&mut chunk).await? == 0 {
                sender.finish(); // without this, the server gets an error instead of the end
                return Ok(());
            }
            if sender.send(chunk.into()).await.is_err() {
                return Ok(()); // the server has stopped reading: its response has the reason
            }
        }
    };
    let (sent, id): (std::io::Result<()>, _) = tokio::join!(send_chunks, images.upload(chunks));
    sent?;
    Ok(id?)
}
// ANCHOR_END: client

async fn start_server(folder: &TempDir) -> rpcnet::Result<ImagesClient> {
    let service = ImagesServer::new(ImageService { folder: folder.path().to_owned() });
    let server = Server::builder().service(service).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());
    Ok(ImagesClient::connect(address).await?)
}

#[tokio::test]
async fn a_file_that_is_larger_than_a_message_arrives() -> rpcnet::Result<()> {
    let (source, store) = (TempDir::new()?, TempDir::new()?);
    let image = vec![7; 20 << 20];
    assert!(image.len() > rpcnet::Limits::default().message_bytes_max as usize);
    std::fs::write(source.path().join("image"), &image)?;
    let images = start_server(&store).await?;
    let id = upload_file(&images, &source.path().join("image")).await?;
    assert!(std::fs::read(store.path().join(id.to_string()))? == image);
    Ok(())
}

#[tokio::test]
async fn an_incomplete_upload_leaves_no_file() -> rpcnet::Result<()> {
    let store = TempDir::new()?;
    let images = start_server(&store).await?;
    let (sender, chunks) = Streaming::channel(4);
    sender.send(Bytes::from_static(b"half of it")).await?;
    drop(sender);
    assert!(images.upload(chunks).await.is_err());
    assert_eq!(std::fs::read_dir(&store)?.count(), 0);
    Ok(())
}
