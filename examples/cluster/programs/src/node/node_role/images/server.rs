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

/// The state of one `cluster image` request.
struct ImageRequestHandler {
    images: Arc<dyn ImageService>,
    /// The embedded image store, or `None` with a CRI runtime.
    store: Option<ImageStore>,
    received: AtomicU64,
    progress: Progress,
}

/// Binds `images.sock` in `dir`, which this process owns. The returned future serves until it is dropped.
pub(super) fn listen(
    dir: &Path,
    images: Arc<dyn ImageService>,
    store: Option<ImageStore>,
) -> Result<BoxFuture<'static, ()>, Failure> {
    let bind = |path: &Path| {
        let _may_not_exist = std::fs::remove_file(path);
        UnixListener::bind(path)
    };
    let listener = with_socket_path(dir, bind)
        .map_err(|error| format!("listen on {}/images.sock: {error}", dir.display()))?;
    Ok(Box::pin(async move {
        let mut sessions = JoinSet::new();
        loop {
            let session = ImageRequestHandler {
                images: images.clone(),
                store: store.clone(),
                received: 0.into(),
                progress: Progress::default(),
            };
            match listener.accept().await {
                Ok((stream, _)) => drop(sessions.spawn(session.serve(stream))),
                Err(_out_of_descriptors) => tokio::time::sleep(PROGRESS_INTERVAL).await,
            }
            while sessions.try_join_next().is_some() {}
        }
    }))
}

impl ImageRequestHandler {
    /// Serves one request. A client disconnect cancels it, because the next progress report fails.
    async fn serve(self, stream: UnixStream) -> io::Result<()> {
        let (input, mut output) = stream.into_split();
        let mut result = std::pin::pin!(self.handle_request(BufReader::new(input)));
        loop {
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut result).await {
                return send(
                    &mut output,
                    &result.map_or_else(|error| ImageReply::Error(error.to_string()), ImageReply::Images),
                )
                .await;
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
        let store = self
            .store
            .as_ref()
            .ok_or("a CRI runtime imports images itself: ctr -n k8s.io images import FILE");
        let loaded = match serde_json::from_str(&line)? {
            ImageRequest::List => return Ok(before),
            ImageRequest::Remove(name) => {
                let removed = self.remove(&name).await?;
                return Ok(vec![removed.ok_or_else(|| format!("no such image: {name}"))?]);
            }
            ImageRequest::RemoveIfPresent(name) => return Ok(Vec::from_iter(self.remove(&name).await?)),
            ImageRequest::LoadFolder(dir) => store?.load_folder(&dir, &dir, &self.progress).await?,
            ImageRequest::Load(origin) => self.load(store?, input, &origin).await?,
        };
        self.remove_replaced(&before).await?;
        let status = |image: Image| ImageStatus {
            id: image.id,
            repo_tags: image.tags.into_iter().collect(),
            repo_digests: image.digests.into_iter().collect(),
            size: image.size,
            ..ImageStatus::default()
        };
        Ok(loaded.into_iter().map(status).collect())
    }

    async fn remove(&self, name: &str) -> kube_node::Result<Option<ImageStatus>> {
        let Some(found) = self.images.status(name).await? else { return Ok(None) };
        self.images.remove(&found.id).await?;
        Ok(Some(found))
    }

    async fn load(
        &self,
        store: &ImageStore,
        mut input: BufReader<OwnedReadHalf>,
        origin: &Path,
    ) -> kube_node::Result<Vec<Image>> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let receive = async move {
            let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
            while let Ok(n @ 1..) = input.read_buf(&mut chunk).await
                && sender.send(chunk.split().freeze()).await.is_ok()
            {
                self.received.fetch_add(n as u64, Ordering::Relaxed);
                chunk.reserve(CHUNK_SIZE);
            }
            drop(sender);
            std::future::pending().await
        };
        tokio::select! {
            loaded = store.load(ArchiveReader(receiver, Bytes::new()), origin, &self.progress) => loaded,
            never = receive => never,
        }
    }

    /// Frees the layers of images whose last tag was taken over by a loaded image.
    async fn remove_replaced(&self, before: &[ImageStatus]) -> kube_node::Result<()> {
        let after = self.images.list().await?;
        for replaced in before.iter().filter(|image| after.iter().all(|other| other.id != image.id)) {
            self.images.remove(&replaced.id).await?;
        }
        Ok(())
    }
}

async fn send(output: &mut OwnedWriteHalf, reply: &ImageReply) -> io::Result<()> {
    output.write_all(format!("{}\n", serde_json::to_string(reply)?).as_bytes()).await
}

/// A blocking reader of the image archive that the client streams. It reaches EOF when the request handler is
/// dropped, so a client cannot delay process exit.
struct ArchiveReader(mpsc::Receiver<Bytes>, Bytes);

impl Read for ArchiveReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = self.0.blocking_recv().unwrap_or_default();
        }
        (&mut self.1).reader().read(buffer)
    }
}
