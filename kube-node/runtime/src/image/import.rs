//! Importing OCI layout folders, archives of them, and `docker save` archives.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use kube_node_seam::progress::{Meter, Metered, Progress};
use kube_node_seam::{Error, Result};

use super::index::Index;
use super::layer::extract;
use super::layout::{self, Parts};
use super::record::Image;
use super::scratch::Scratch;
use super::stack::{Extractor, Origin, Staged};
use super::store::{ImageStore, blocking};

impl ImageStore {
    /// Imports the images of an OCI layout folder or an archive and returns their ids; none when it is unchanged since the last time.
    ///
    /// # Errors
    /// When it is neither, or its content is not what its digests say.
    pub async fn import(&self, path: &Path) -> Result<Vec<String>> {
        let key = path.display().to_string();
        let looks = looks(path).map_err(Error::io(format!("read {key}")))?;
        if self.source(&key).as_ref() == Some(&looks) {
            return Ok(Vec::new());
        }
        let progress = Progress::default();
        let images = match path.is_dir() {
            true => self.load_folder(path, path, &progress).await?,
            false => {
                self.load(File::open(path).map_err(Error::io(format!("read {key}")))?, path, &progress)
                    .await?
            }
        };
        let store = self.clone();
        let record = move |index: &mut Index| {
            index.sources.retain(|source, _| Path::new(source).exists());
            index.sources.insert(key, looks);
        };
        blocking(move || store.change(record)).await?;
        Ok(images.into_iter().map(|image| image.id).collect())
    }

    /// Imports the images of an archive, plain or compressed with gzip or Zstandard, which is read to its end on a thread that may block.
    /// `origin` is its name in errors; an image without a name of its own becomes `localhost/STEM` after it.
    ///
    /// # Errors
    /// When it has no image for this machine, or its content is not what its digests say.
    pub async fn load(
        &self,
        archive: impl Read + Send + 'static,
        origin: &Path,
        progress: &Progress,
    ) -> Result<Vec<Image>> {
        let failed = || Error::io(format!("import {}: not an image archive", origin.display()));
        let scratch =
            Scratch::create(self.tmp("import")).map_err(Error::io("create a directory for the archive"))?;
        let (scratch, extracted) = blocking(move || {
            let extracted = extract(archive, scratch.path());
            Ok((scratch, extracted))
        })
        .await?;
        let images = match extracted {
            Ok(_) => self.load_folder(scratch.path(), origin, progress).await,
            Err(error) if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull => {
                Err(Error::io(format!("import {}", origin.display()))(error))
            }
            Err(error) => Err(failed()(error)),
        };
        blocking(move || {
            scratch.remove();
            images
        })
        .await
    }

    /// Imports the images of an OCI layout or an extracted `docker save` archive, changed or not. `origin` is as for [`load`](Self::load).
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub async fn load_folder(&self, folder: &Path, origin: &Path, progress: &Progress) -> Result<Vec<Image>> {
        let failed = |error: Error| Error::Failed(format!("import {}: {error}", origin.display()));
        let stem = origin.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let folder = folder.to_owned();
        let read = move || layout::images(&folder, &stem).map_err(|error| Error::Failed(error.to_string()));
        let mut images = Vec::new();
        for parts in blocking(read).await.map_err(failed)? {
            images.push(self.load_parts(parts, progress).await.map_err(failed)?);
        }
        Ok(images)
    }

    async fn load_parts(&self, parts: Parts, progress: &Progress) -> Result<Image> {
        let local = |path| Box::new(Local(path, Meter::default())) as Box<dyn Origin>;
        let origins = parts.layers.into_iter().map(local).collect();
        let (mut image, leases) = self.stack(&parts.config, origins, progress).await?;
        (image.digests, image.tags) = parts.names.into_iter().partition(|name| name.contains('@'));
        image.imported = true;
        let store = self.clone();
        blocking(move || {
            let _until_added = leases;
            store.add(image.clone()).map(|()| image)
        })
        .await
    }
}

/// A layer in a file.
struct Local(PathBuf, Meter);

impl Origin for Local {
    fn expect(&self, progress: &Progress) {
        progress.add(self.1.clone(), fs::metadata(&self.0).map_or(0, |meta| meta.len()));
    }

    fn extract<'a>(&'a self, extractor: &'a Extractor<'a>) -> BoxFuture<'a, Result<Staged>> {
        Box::pin(async move {
            let _turn = extractor.turn().await;
            let file = File::open(&self.0).map_err(Error::io(format!("read {}", self.0.display())))?;
            extractor.extract(Metered(file, self.1.clone())).await
        })
    }
}

/// What a file or layout looks like from outside.
pub(super) fn looks(path: &Path) -> io::Result<String> {
    let meta = match path.is_dir() {
        true => {
            fs::metadata(path.join("index.json")).or_else(|_| fs::metadata(path.join("manifest.json")))?
        }
        false => fs::metadata(path)?,
    };
    Ok(format!("{} {}.{}", meta.len(), meta.mtime(), meta.mtime_nsec()))
}
