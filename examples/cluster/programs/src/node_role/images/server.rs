//! The node's side of `cluster image`.

use std::io;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use kube_cluster_compose::Failure;
use kube_node::image::{Image, ImageStore, Progress};
use kube_node::seam::{ImageService, ImageStatus};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::protocol::{Reply, Request, at_socket};

/// The longest request, in bytes.
const MAX_REQUEST: u64 = 64 << 10;
/// Bytes of an archive that are read at once, and how many such pieces may wait.
const PIECE: usize = 256 << 10;
const PIECES: usize = 8;
/// Between two reports of progress.
const TICK: Duration = Duration::from_millis(100);

/// One client's request.
struct Session {
    images: Arc<dyn ImageService>,
    /// `None` with a CRI runtime.
    store: Option<ImageStore>,
    received: AtomicU64,
    progress: Progress,
}

/// Listens in `dir`, which is this process's; the future serves until it is dropped.
pub(super) fn listen(
    dir: &Path,
    images: Arc<dyn ImageService>,
    store: Option<ImageStore>,
) -> Result<BoxFuture<'static, ()>, Failure> {
    let bind = |path: &Path| {
        let _none = std::fs::remove_file(path);
        UnixListener::bind(path)
    };
    let listener =
        at_socket(dir, bind).map_err(|error| format!("listen on {}/images.sock: {error}", dir.display()))?;
    Ok(Box::pin(async move {
        let mut sessions = JoinSet::new();
        loop {
            let session = Session {
                images: images.clone(),
                store: store.clone(),
                received: 0.into(),
                progress: Progress::default(),
            };
            match listener.accept().await {
                Ok((stream, _)) => drop(sessions.spawn(session.serve(stream))),
                Err(_out_of_descriptors) => tokio::time::sleep(TICK).await,
            }
            while sessions.try_join_next().is_some() {}
        }
    }))
}

impl Session {
    /// A client that goes away cancels its request, since the next report fails.
    async fn serve(self, stream: UnixStream) -> io::Result<()> {
        let (input, mut output) = stream.into_split();
        let mut answer = std::pin::pin!(self.answer(BufReader::new(input)));
        loop {
            if let Ok(answer) = tokio::time::timeout(TICK, &mut answer).await {
                return send(
                    &mut output,
                    &answer.map_or_else(|error| Reply::Error(error.to_string()), Reply::Images),
                )
                .await;
            }
            let ((extracted, layers), received) =
                (self.progress.bytes(), self.received.load(Ordering::Relaxed));
            send(&mut output, &Reply::Progress { received, extracted, layers }).await?;
        }
    }

    async fn answer(&self, mut input: BufReader<OwnedReadHalf>) -> Result<Vec<ImageStatus>, Failure> {
        let mut line = String::new();
        (&mut input).take(MAX_REQUEST).read_line(&mut line).await?;
        let before = self.images.list().await?;
        let store = self
            .store
            .as_ref()
            .ok_or("a CRI runtime imports images itself: ctr -n k8s.io images import FILE");
        let loaded = match serde_json::from_str(&line)? {
            Request::List => return Ok(before),
            Request::Remove(name) => return self.remove(&name).await,
            Request::LoadFolder(folder) => store?.load_folder(&folder, &folder, &self.progress).await?,
            Request::Load(origin) => self.load(store?, input, &origin).await?,
        };
        self.release(&before).await?;
        let status = |image: Image| ImageStatus {
            id: image.id,
            repo_tags: image.tags.into_iter().collect(),
            repo_digests: image.digests.into_iter().collect(),
            size: image.size,
            ..ImageStatus::default()
        };
        Ok(loaded.into_iter().map(status).collect())
    }

    async fn remove(&self, name: &str) -> Result<Vec<ImageStatus>, Failure> {
        let found = self.images.status(name).await?.ok_or_else(|| format!("no such image: {name}"))?;
        self.images.remove(&found.id).await?;
        Ok(vec![found])
    }

    async fn load(
        &self,
        store: &ImageStore,
        mut input: BufReader<OwnedReadHalf>,
        origin: &Path,
    ) -> kube_node::Result<Vec<Image>> {
        let (pieces, arriving) = mpsc::channel(PIECES);
        let receive = async move {
            let mut piece = BytesMut::with_capacity(PIECE);
            while let Ok(n @ 1..) = input.read_buf(&mut piece).await
                && pieces.send(piece.split().freeze()).await.is_ok()
            {
                self.received.fetch_add(n as u64, Ordering::Relaxed);
                piece.reserve(PIECE);
            }
            drop(pieces);
            std::future::pending().await
        };
        tokio::select! {
            loaded = store.load(Archive(arriving, Bytes::new()), origin, &self.progress) => loaded,
            never = receive => never,
        }
    }

    /// Frees the layers of the images that have lost their last name to a loaded one.
    async fn release(&self, before: &[ImageStatus]) -> kube_node::Result<()> {
        let now = self.images.list().await?;
        for replaced in before.iter().filter(|image| now.iter().all(|other| other.id != image.id)) {
            self.images.remove(&replaced.id).await?;
        }
        Ok(())
    }
}

async fn send(output: &mut OwnedWriteHalf, reply: &Reply) -> io::Result<()> {
    output.write_all(format!("{}\n", serde_json::to_string(reply)?).as_bytes()).await
}

/// What a client sends, for a thread that may block. It ends with the session, so that no client holds up the end of the process.
struct Archive(mpsc::Receiver<Bytes>, Bytes);

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = self.0.blocking_recv().unwrap_or_default();
        }
        (&mut self.1).reader().read(buffer)
    }
}
