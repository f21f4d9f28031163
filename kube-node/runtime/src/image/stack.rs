//! Making the layers of an image: all are extracted side by side, and put into place from the lowest up.
//!
//! Whoever needs a layer holds its [`Lease`], which keeps garbage collection away, and locks it to make the layer. So of several pulls one
//! makes it, and the next takes over where that one fails. Locks are taken in the order layer, blob, permits, and only the first is held while
//! waiting for the layers beneath: nobody waits in a circle.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use kube_node_seam::progress::Progress;
use kube_node_seam::{Error, Result};
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, watch};

use super::document::ConfigFile;
use super::layer::{self, Extracted, digest_text};
use super::record::Image;
use super::scratch::Scratch;
use super::store::{ImageStore, blocking};

/// Layers of one image that are fetched and extracted at the same time.
const PARALLEL: usize = 4;
/// Those of all images; each has two threads.
pub(super) const PARALLEL_IN_ALL: usize = 32;
/// The most layers of an image: overlayfs stacks no more.
pub(super) const MAX_LAYERS: usize = 500;

/// The right to a layer; see the module's documentation.
pub(super) type Lease = Arc<tokio::sync::Mutex<()>>;

/// Where a layer's archive is.
pub(super) trait Origin: Send + Sync {
    /// Tells that the layer is missing.
    fn expect(&self, progress: &Progress);

    /// Hands the archive to `extractor`.
    fn extract<'a>(&'a self, extractor: &'a Extractor<'a>) -> BoxFuture<'a, Result<Staged>>;
}

/// A layer that is extracted and verified, but not in its place.
pub(super) struct Staged(Scratch, Extracted);

/// Extracts the archive of one layer.
pub(super) struct Extractor<'a> {
    store: &'a ImageStore,
    permits: &'a Semaphore,
    diff_id: &'a str,
}

impl Extractor<'_> {
    /// Waits for a turn, which lasts as long as the result.
    pub(super) async fn turn(&self) -> impl Send {
        (self.permits.acquire().await, self.store.permits().acquire().await)
    }

    pub(super) async fn extract(&self, archive: impl Read + Send + 'static) -> Result<Staged> {
        let (path, diff_id) = (self.store.tmp("layer"), self.diff_id.to_owned());
        blocking(move || {
            stage(archive, path, &diff_id).map_err(Error::io(format!("extract layer {diff_id}")))
        })
        .await
    }
}

fn stage(archive: impl Read + Send, path: PathBuf, diff_id: &str) -> io::Result<Staged> {
    let scratch = Scratch::create(path)?;
    let error = match layer::extract(archive, scratch.path()) {
        Ok(extracted) if extracted.diff_id == diff_id => return Ok(Staged(scratch, extracted)),
        Ok(_) => io::Error::new(io::ErrorKind::InvalidData, "digest mismatch"),
        Err(error) => error,
    };
    scratch.remove();
    Err(error)
}

/// The layers of one image on their way.
struct Stack<'a> {
    store: &'a ImageStore,
    diff_ids: &'a [String],
    layers: Vec<String>,
    leases: Arc<[Lease]>,
    permits: Semaphore,
    /// How many of the lowest are in place.
    placed: watch::Sender<usize>,
}

impl ImageStore {
    /// Makes the missing layers of the image with this configuration. The image has no names, and its leases are for until it is added.
    pub(super) async fn stack(
        &self,
        config: &[u8],
        origins: Vec<Box<dyn Origin + '_>>,
        progress: &Progress,
    ) -> Result<(Image, Arc<[Lease]>)> {
        let file = ConfigFile::parse(config)
            .map_err(|error| Error::Failed(format!("image configuration: {error}")))?;
        let (diff_ids, origins) = at_least_one(file.rootfs.diff_ids, origins)?;
        let layers = chain_ids(&diff_ids);
        let leases = layers.iter().map(|layer| self.lease(layer)).collect();
        let missing = layers.iter().zip(&origins).filter(|(layer, _)| !self.layer_dir(layer).is_dir());
        missing.for_each(|(_, origin)| origin.expect(progress));
        let (permits, placed) = (Semaphore::new(PARALLEL), watch::Sender::new(0));
        let stack = Stack { store: self, diff_ids: &diff_ids, layers, leases, permits, placed };
        let mut making = Vec::new();
        for (number, origin) in origins.into_iter().enumerate() {
            making.push(stack.make(number, origin));
        }
        let size = try_join_all(making).await?.into_iter().sum();
        let id = digest_text(&Sha256::digest(config));
        Ok((Image { id, layers: stack.layers, size, config: file.config, ..Image::default() }, stack.leases))
    }
}

impl Stack<'_> {
    /// Sees to it that a layer is there, and returns its size.
    fn make<'a>(&'a self, number: usize, origin: Box<dyn Origin + 'a>) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let _making = self.leases[number].lock().await;
            let extractor =
                Extractor { store: self.store, permits: &self.permits, diff_id: &self.diff_ids[number] };
            let is_there = self.store.layer_dir(&self.layers[number]).is_dir();
            let staged = if is_there { None } else { Some(origin.extract(&extractor).await?) };
            drop(origin);
            let _sender_is_ours =
                self.placed.subscribe().wait_for(|placed| *placed == number).await.map(drop);
            let size = self.place(number, staged).await?;
            self.placed.send_replace(number + 1);
            Ok(size)
        })
    }

    async fn place(&self, number: usize, staged: Option<Staged>) -> Result<u64> {
        let (store, layer, leases) = (self.store.clone(), self.layers[number].clone(), self.leases.clone());
        let beneath: Vec<PathBuf> =
            self.layers[..number].iter().map(|layer| store.layer_dir(layer)).collect();
        blocking(move || {
            let _while_this_runs = leases;
            let Some(Staged(scratch, extracted)) = staged else { return Ok(store.recover_layer(&layer)) };
            // One sync for all of the layer's files: each by itself would wait for the disk thousands of times.
            let sync = |()| Ok(rustix::fs::syncfs(File::open(scratch.path())?)?);
            extracted
                .lay_on(scratch.path(), &beneath)
                .and_then(sync)
                .map_err(Error::io(format!("finish layer {layer}")))?;
            store.adopt_layer(scratch.path(), &layer, extracted.bytes).map(|()| extracted.bytes)
        })
        .await
    }
}

type Archives<'a> = (Vec<String>, Vec<Box<dyn Origin + 'a>>);

/// Gives an image without layers an empty one, since overlayfs mounts nothing without.
fn at_least_one<'a>(diff_ids: Vec<String>, origins: Vec<Box<dyn Origin + 'a>>) -> Result<Archives<'a>> {
    match diff_ids.len() {
        count if count != origins.len() => {
            Err(Error::Failed("configuration and manifest disagree about the layers".to_owned()))
        }
        count if count > MAX_LAYERS => Err(Error::Failed(format!("more than {MAX_LAYERS} layers"))),
        0 => Ok((vec![digest_text(&Sha256::digest([]))], vec![Box::new(Empty)])),
        _ => Ok((diff_ids, origins)),
    }
}

struct Empty;

impl Origin for Empty {
    fn expect(&self, _: &Progress) {}

    fn extract<'a>(&'a self, extractor: &'a Extractor<'a>) -> BoxFuture<'a, Result<Staged>> {
        Box::pin(extractor.extract(io::empty()))
    }
}

/// What the OCI image specification calls layers on others: each by its archive and everything beneath it.
fn chain_ids(diff_ids: &[String]) -> Vec<String> {
    diff_ids.iter().fold(Vec::new(), |mut chain, diff_id| {
        let on = |beneath| digest_text(&Sha256::digest(format!("{beneath} {diff_id}")));
        chain.push(chain.last().map_or_else(|| diff_id.clone(), on));
        chain
    })
}
