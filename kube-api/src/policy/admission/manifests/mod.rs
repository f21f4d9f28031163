//! Webhooks and policies from manifest files (`staticManifestsDir`), which no API client can change.
//!
//! A directory is loaded as a whole. An invalid one fails the start, and later leaves the previous set in effect.
//! So does a file that has become empty, as it is while a shell redirection rewrites it.

mod error;
mod parse;
mod reserved;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use kube_api_schema::Level;
use kube_api_storage::reload::{ConfigReloadMetrics, POLL_INTERVAL};
use parking_lot::RwLock;

use crate::catalog::view::{StaticGroupResource, WatchedObjects};
use error::ManifestError;

pub(super) use reserved::ReservedNames;

/// The suffix of every name in a manifest, which objects in the API may not use.
const NAME_SUFFIX: &str = ".static.k8s.io";
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];
/// The maximum total size of a directory's manifests.
const MAX_BYTES: u64 = 16 << 20;

pub(super) type CompiledManifests<T> = RwLock<Arc<Vec<T>>>;

/// The result of reading a manifest directory once.
type Snapshot = Result<Vec<ManifestFile>, ManifestError>;

#[derive(Debug, PartialEq, Eq)]
struct ManifestFile {
    path: PathBuf,
    text: String,
}

impl ManifestFile {
    fn is_blank(&self) -> bool {
        self.text.trim().is_empty()
    }
}

/// The manifest directory of one admission plugin.
#[derive(Debug)]
pub(super) struct ManifestDirectory {
    path: PathBuf,
    level: Level,
    kinds: &'static [StaticGroupResource],
    reloads: Arc<ConfigReloadMetrics>,
}

impl ManifestDirectory {
    pub(super) fn new(
        plugin: &'static str,
        path: PathBuf,
        level: Level,
        kinds: &'static [StaticGroupResource],
    ) -> Self {
        let reloads = Arc::new(ConfigReloadMetrics::new("manifest_admission", &[]).of_plugin(plugin));
        Self { path, level, kinds, reloads }
    }

    pub(super) fn reloads(&self) -> Arc<ConfigReloadMetrics> {
        Arc::clone(&self.reloads)
    }

    /// Compiles the manifests, and again whenever they change, until the result is dropped.
    pub(super) async fn follow<T: Send + Sync + 'static>(
        self,
        compile: impl Fn(&WatchedObjects) -> Vec<T> + Send + Sync + 'static,
    ) -> Result<Arc<CompiledManifests<T>>, ManifestError> {
        let snapshot = read_directory(&self.path).await;
        let objects = self.load(&snapshot)?;
        let compiled = Arc::new(RwLock::new(Arc::new(compile(&objects))));

        tokio::spawn(self.poll(snapshot, Arc::downgrade(&compiled), compile));
        Ok(compiled)
    }

    async fn poll<T>(
        self,
        mut last: Snapshot,
        compiled: Weak<CompiledManifests<T>>,
        compile: impl Fn(&WatchedObjects) -> Vec<T>,
    ) {
        let mut in_effect = paths_with_content(&last);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(compiled) = compiled.upgrade() else { return };

            let snapshot =
                read_directory(&self.path).await.and_then(|files| refuse_emptied(files, &in_effect));
            if is_unchanged(&snapshot, &last) {
                continue;
            }

            match self.load(&snapshot) {
                Ok(objects) => {
                    // Compile before taking the lock, which every write request needs.
                    let reloaded = Arc::new(compile(&objects));
                    *compiled.write() = reloaded;
                    in_effect = paths_with_content(&snapshot);
                    tracing::info!(path = %self.path.display(), "reloaded admission manifests");
                }
                Err(error) => {
                    let error = error.to_string();
                    tracing::error!(error, "admission manifest reload failed, keeping the previous ones");
                }
            }
            last = snapshot;
        }
    }

    /// Parses the files, and records the outcome in the metrics.
    fn load(&self, snapshot: &Snapshot) -> Result<WatchedObjects, ManifestError> {
        let parsed = match snapshot {
            Ok(files) => parse::parse(self.level, self.kinds, files),
            Err(error) => Err(error.clone()),
        };

        if let Ok(files) = snapshot
            && parsed.is_ok()
        {
            let contents: String = files.iter().flat_map(|file| [file.text.as_str(), "\0"]).collect();
            self.reloads.record(Some(contents.as_bytes()));
        } else {
            self.reloads.record(None);
        }
        parsed
    }
}

/// Whether a poll found the same files or the same failure as the last one, so that it has nothing to report.
fn is_unchanged(snapshot: &Snapshot, last: &Snapshot) -> bool {
    match (snapshot, last) {
        (Ok(files), Ok(last)) => files == last,
        // I/O errors cannot be compared, so failures are the same if they would log the same line.
        (Err(error), Err(last)) => error.to_string() == last.to_string(),
        _ => false,
    }
}

fn paths_with_content(snapshot: &Snapshot) -> Vec<PathBuf> {
    let Ok(files) = snapshot else { return Vec::new() };
    files.iter().filter(|file| !file.is_blank()).map(|file| file.path.clone()).collect()
}

/// Fails if a file whose objects are in effect has become empty.
fn refuse_emptied(files: Vec<ManifestFile>, in_effect: &[PathBuf]) -> Snapshot {
    match files.iter().find(|file| file.is_blank() && in_effect.contains(&file.path)) {
        Some(file) => Err(ManifestError::Emptied { path: file.path.clone() }),
        None => Ok(files),
    }
}

/// Reads the manifests in a directory, in the order of their names. Follows symlinks, and skips subdirectories.
async fn read_directory(directory: &Path) -> Snapshot {
    let mut entries =
        tokio::fs::read_dir(directory).await.map_err(|error| ManifestError::read(directory, error))?;
    let mut files = Vec::new();
    let mut remaining = MAX_BYTES;

    while let Some(entry) =
        entries.next_entry().await.map_err(|error| ManifestError::read(directory, error))?
    {
        let path = entry.path();
        if !has_manifest_extension(&path) {
            continue;
        }

        let text =
            read_file(&path, &mut remaining).await.map_err(|error| ManifestError::read(&path, error))?;
        if let Some(text) = text {
            files.push(ManifestFile { path, text });
        }
    }

    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

fn has_manifest_extension(path: &Path) -> bool {
    let Some(extension) = path.extension() else { return false };
    EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
}

/// Reads a regular file and subtracts its size from `remaining`. Returns `None` for anything else.
async fn read_file(path: &Path, remaining: &mut u64) -> io::Result<Option<String>> {
    let metadata = tokio::fs::metadata(path).await?;
    if !metadata.is_file() {
        return Ok(None);
    }
    if metadata.len() > *remaining {
        return Err(io::Error::other(format!("the manifests exceed {MAX_BYTES} bytes")));
    }
    *remaining -= metadata.len();

    let bytes = tokio::fs::read(path).await?;
    kube_shared_base::text::decode(bytes).map(Some)
}
