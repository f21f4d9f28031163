//! Images from registries.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use kube_node_seam::RegistryAuth;
use kube_node_seam::image_name::digest_name;
use kube_node_seam::progress::{Meter, Progress};
use kube_node_seam::{Error, Result};

use super::document::Document;
use super::garbage::KEEP_DOWNLOADS;
use super::registry::{Download, Fault, Reference, Resolved, Sources};
use super::stack::{Extractor, MAX_LAYERS, Origin, Staged};
use super::store::{ImageStore, blocking};

/// The pulls of one manifest: one works, the others watch.
#[derive(Debug, Default)]
pub(super) struct Pull {
    working: tokio::sync::Mutex<()>,
    progress: Progress,
}

/// A file in `downloads/`. It outlives a pull that fails, so that the next one resumes.
#[derive(Debug)]
pub(super) struct Blob {
    path: PathBuf,
    writing: tokio::sync::Mutex<()>,
    meter: Meter,
    is_extracted: AtomicBool,
}

impl Drop for Blob {
    fn drop(&mut self) {
        if *self.is_extracted.get_mut() {
            let _pruned_later = std::fs::remove_file(&self.path);
        }
    }
}

impl ImageStore {
    /// Everybody asks the registry with their own credentials before they share another's work.
    pub(super) async fn pull_from_registry(&self, name: &str, auth: Option<&RegistryAuth>) -> Result<String> {
        let reference = Reference::parse(name)?;
        let sources =
            self.registries().sources(&reference, auth).await.map_err(|fault| fault.explain(name))?;
        let resolved = sources.resolve().await.map_err(|fault| fault.explain(name))?;
        let by_digest = digest_name(name, &resolved.digest);
        let pull = self.pulls().hold(&by_digest, Pull::default);
        pull.progress.announce();
        let _working = pull.working.lock().await;
        if let Some(image) = self.get(&by_digest)
            && self.tag(&image, tag_of(name)).await?
        {
            return Ok(image.id);
        }
        pull.progress.clear();
        self.fetch(name, by_digest, (&sources, resolved), &pull.progress).await
    }

    async fn fetch(
        &self,
        name: &str,
        by_digest: String,
        (sources, resolved): (&Sources<'_>, Resolved),
        progress: &Progress,
    ) -> Result<String> {
        let (manifest, config) = sources.describe(resolved).await.map_err(|fault| fault.explain(name))?;
        if manifest.layers.len() > MAX_LAYERS {
            return Err(Fault::Content(format!("more than {MAX_LAYERS} layers")).explain(name));
        }
        let mut origins: Vec<Box<dyn Origin + '_>> = Vec::new();
        for layer in &manifest.layers {
            let file = Download::file_name(layer).map_err(|fault| fault.explain(name))?;
            let blob = self.blobs().hold(&file, || Blob::at(self.downloads_dir().join(&file)));
            origins.push(Box::new(Remote { name, sources, layer, blob }));
        }
        let (mut image, leases) =
            self.stack(&config, origins, progress).await.map_err(|error| explain(name, error))?;
        (image.tags, image.digests) = (tag_of(name), [by_digest].into());
        let store = self.clone();
        blocking(move || {
            let (id, _until_added) = (image.id.clone(), leases);
            store.prune_downloads(KEEP_DOWNLOADS);
            store.add(image).map(|()| id)
        })
        .await
    }
}

impl Blob {
    fn at(path: PathBuf) -> Self {
        Self { path, writing: Default::default(), meter: Meter::default(), is_extracted: false.into() }
    }
}

/// A layer in a registry.
struct Remote<'a> {
    name: &'a str,
    sources: &'a Sources<'a>,
    layer: &'a Document,
    blob: Arc<Blob>,
}

impl Remote<'_> {
    /// Extracts the blob while it arrives.
    async fn attempt(&self, extractor: &Extractor<'_>) -> std::result::Result<Staged, Fault> {
        let (mut download, arriving) =
            Download::open(self.layer, &self.blob.path, self.blob.meter.clone()).await?;
        let fetch = async move {
            self.sources.blob(&mut download).await?;
            download.verify()
        };
        let (fetched, extracted) = tokio::join!(fetch, extractor.extract(arriving));
        fetched.and(extracted.map_err(Fault::Local))
    }
}

impl Origin for Remote<'_> {
    fn expect(&self, progress: &Progress) {
        progress.add(self.blob.meter.clone(), self.layer.size.unwrap_or_default());
    }

    fn extract<'a>(&'a self, extractor: &'a Extractor<'a>) -> BoxFuture<'a, Result<Staged>> {
        Box::pin(async move {
            let _writing = self.blob.writing.lock().await;
            let _turn = extractor.turn().await;
            let is_resumed = self.blob.path.exists();
            let mut staged = self.attempt(extractor).await;
            // What was kept has turned out wrong, and is gone: a power cut may have damaged it.
            if staged.is_err() && is_resumed && !self.blob.path.exists() {
                staged = self.attempt(extractor).await;
            }
            self.blob.is_extracted.fetch_or(staged.is_ok(), Ordering::Relaxed);
            staged.map_err(|fault| fault.explain(self.name))
        })
    }
}

/// Names the image in an error that does not.
fn explain(name: &str, error: Error) -> Error {
    match error.to_string() {
        text if text.contains(name) => error,
        text => Fault::Content(text).explain(name),
    }
}

/// The name as a tag, unless it names a digest.
fn tag_of(name: &str) -> BTreeSet<String> {
    if name.contains('@') { BTreeSet::new() } else { [name.to_owned()].into() }
}

#[cfg(test)]
mod tests;
