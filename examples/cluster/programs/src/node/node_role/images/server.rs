//! The node's server for `cluster image` requests.

use std::io;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use kube_cluster_compose::Failure;
use kube_node::internal::image::{Image, ImageStore, Progress};
use kube_node::seam::{ImageService, ImageStatus};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::protocol::{ImageReply, ImageRequest, with_socket_path};

/// The maximum size of a request line, in bytes.
const MAX_REQUEST: u64 = 64 << 10;
/// The size in bytes of the chunks in which an archive is read.
const CHUNK_SIZE: usize = 256 << 10;
const MAX_QUEUED_CHUNKS: usize = 8;
/// The interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a failed `accept`, as when the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of one `cluster image` request.
struct ImageRequestHandler {
    images: Arc<dyn ImageService>,
    /// The embedded image store, or `None` with a CRI runtime.
    store: Option<ImageStore>,
    /// The bytes of the archive that have arrived so far.
    received: AtomicU64,
    progress: Progress,
}

/// Binds `images.sock` in `dir`, which this process owns. The returned future serves until it is dropped.
pub(super) fn listen(
    dir: &Path,
    images: Arc<dyn ImageService>,
    store: Option<ImageStore>,
) -> Result<BoxFuture<'static, ()>, Failure> {
    let listener = with_socket_path(dir, bind)
        .map_err(|error| format!("listen on {}/images.sock: {error}", dir.display()))?;

    Ok(Box::pin(async move {
        // Dropping the set cancels the requests in progress.
        let mut requests = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let handler = ImageRequestHandler::new(images.clone(), store.clone());
                    requests.spawn(handler.serve(stream));
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a connection on images.sock; retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }

            // The set keeps finished tasks until they are joined.
            while requests.try_join_next().is_some() {}
        }
    }))
}

/// Binds a socket in place of the one that an earlier run has left.
fn bind(path: &Path) -> io::Result<UnixListener> {
    let _may_not_exist = std::fs::remove_file(path);
    UnixListener::bind(path)
}

impl ImageRequestHandler {
    fn new(images: Arc<dyn ImageService>, store: Option<ImageStore>) -> Self {
        Self { images, store, received: AtomicU64::new(0), progress: Progress::default() }
    }

    /// Serves one request. A client disconnect cancels it, because the next progress report fails.
    async fn serve(self, stream: UnixStream) -> io::Result<()> {
        let (input, mut output) = stream.into_split();
        let mut handling = std::pin::pin!(self.handle_request(BufReader::new(input)));

        loop {
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut handling).await {
                let reply = match result {
                    Ok(images) => ImageReply::Images(images),
                    Err(error) => ImageReply::Error(error.to_string()),
                };
                return send(&mut output, &reply).await;
            }

            let (extracted, layers) = self.progress.bytes();
            let received = self.received.load(Ordering::Relaxed);
            send(&mut output, &ImageReply::Progress { received, extracted, layers }).await?;
        }
    }

    async fn handle_request(&self, mut input: BufReader<OwnedReadHalf>) -> Result<Vec<ImageStatus>, Failure> {
        let mut line = String::new();
        (&mut input).take(MAX_REQUEST).read_line(&mut line).await?;
        let before = self.images.list().await?;

        let loaded = match serde_json::from_str(&line)? {
            ImageRequest::List => return Ok(before),
            ImageRequest::Remove(name) => {
                let removed = self.remove(&name).await?.ok_or_else(|| format!("no such image: {name}"))?;
                return Ok(vec![removed]);
            }
            ImageRequest::RemoveIfPresent(name) => {
                let removed = self.remove(&name).await?;
                return Ok(removed.into_iter().collect());
            }
            ImageRequest::LoadFolder(dir) => self.store()?.load_folder(&dir, &dir, &self.progress).await?,
            ImageRequest::Load(origin) => self.load(self.store()?, input, &origin).await?,
        };

        self.remove_replaced(&before).await?;
        Ok(loaded.into_iter().map(image_status).collect())
    }

    fn store(&self) -> Result<&ImageStore, Failure> {
        match &self.store {
            Some(store) => Ok(store),
            None => Err("a CRI runtime imports images itself: ctr -n k8s.io images import FILE".into()),
        }
    }

    async fn remove(&self, name: &str) -> kube_node::Result<Option<ImageStatus>> {
        let Some(found) = self.images.status(name).await? else { return Ok(None) };
        self.images.remove(&found.id).await?;
        Ok(Some(found))
    }

    /// Loads the archive in `input` while it arrives.
    async fn load(
        &self,
        store: &ImageStore,
        mut input: BufReader<OwnedReadHalf>,
        origin: &Path,
    ) -> kube_node::Result<Vec<Image>> {
        let (sender, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let reader = ArchiveReader { chunks, unread: Bytes::new() };

        let receive = async move {
            let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
            while let Ok(length @ 1..) = input.read_buf(&mut chunk).await {
                if sender.send(chunk.split().freeze()).await.is_err() {
                    break;
                }
                self.received.fetch_add(length as u64, Ordering::Relaxed);
                chunk.reserve(CHUNK_SIZE);
            }

            // The reader sees the end of the archive, and the load decides the result.
            drop(sender);
            std::future::pending().await
        };

        tokio::select! {
            loaded = store.load(reader, origin, &self.progress) => loaded,
            never = receive => never,
        }
    }

    /// Frees the layers of images whose last tag was taken over by a loaded image.
    async fn remove_replaced(&self, before: &[ImageStatus]) -> kube_node::Result<()> {
        let after = self.images.list().await?;
        for image in before {
            let is_listed = after.iter().any(|other| other.id == image.id);
            if !is_listed {
                self.images.remove(&image.id).await?;
            }
        }
        Ok(())
    }
}

fn image_status(image: Image) -> ImageStatus {
    ImageStatus {
        id: image.id,
        repo_tags: image.tags.into_iter().collect(),
        repo_digests: image.digests.into_iter().collect(),
        size: image.size,
        ..ImageStatus::default()
    }
}

async fn send(output: &mut OwnedWriteHalf, reply: &ImageReply) -> io::Result<()> {
    output.write_all(format!("{}\n", serde_json::to_string(reply)?).as_bytes()).await
}

/// A blocking reader of the image archive that the client streams. It reaches EOF when the request handler is
/// dropped, so a client cannot delay process exit.
struct ArchiveReader {
    chunks: mpsc::Receiver<Bytes>,
    /// The rest of the current chunk.
    unread: Bytes,
}

impl Read for ArchiveReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.unread = self.chunks.blocking_recv().unwrap_or_default();
        }
        (&mut self.unread).reader().read(buffer)
    }
}
