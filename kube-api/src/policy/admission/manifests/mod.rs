//! Webhooks and policies from manifest files (`staticManifestsDir`), which no API client can change.
//!
//! A directory is loaded as a whole. An invalid one fails the start, and later leaves the previous set in effect.
//! So does a file that has become empty, as it is while a shell redirection rewrites it.

mod parse;
mod reserved;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use kube_api_schema::Level;
use kube_api_storage::reload::{ConfigReloadMetrics, POLL_INTERVAL};
use parking_lot::RwLock;

use crate::catalog::view::{StaticGroupResource, WatchedObjects};

pub(super) use reserved::ReservedNames;

/// The suffix of every name in a manifest, which objects in the API may not use.
const NAME_SUFFIX: &str = ".static.k8s.io";
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];
/// The maximum total size of a directory's manifests.
const MAX_BYTES: u64 = 16 << 20;

pub(super) type CompiledManifests<T> = RwLock<Arc<Vec<T>>>;

#[derive(Debug, PartialEq, Eq)]
struct ManifestFile {
    path: PathBuf,
    text: String,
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
    ) -> Result<Arc<CompiledManifests<T>>, String> {
        let files = read_directory(&self.path).await;
        let compiled = Arc::new(RwLock::new(Arc::new(compile(&self.load(&files)?))));
        tokio::spawn(self.poll(files, Arc::downgrade(&compiled), compile));
        Ok(compiled)
    }

    async fn poll<T>(
        self,
        mut last: Result<Vec<ManifestFile>, String>,
        compiled: Weak<CompiledManifests<T>>,
        compile: impl Fn(&WatchedObjects) -> Vec<T>,
    ) {
        let mut in_effect = paths_with_content(&last);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(compiled) = compiled.upgrade() else { return };
            let files = read_directory(&self.path).await.and_then(|files| refuse_emptied(files, &in_effect));
            if files == last {
                continue;
            }
            match self.load(&files) {
                Ok(objects) => {
                    let reloaded = Arc::new(compile(&objects));
                    *compiled.write() = reloaded;
                    in_effect = paths_with_content(&files);
                    tracing::info!(path = %self.path.display(), "reloaded admission manifests");
                }
                Err(error) => {
                    tracing::error!(error, "admission manifest reload failed, keeping the previous ones")
                }
            }
            last = files;
        }
    }

    /// Parses the files, and records the outcome in the metrics.
    fn load(&self, files: &Result<Vec<ManifestFile>, String>) -> Result<WatchedObjects, String> {
        let parsed = files
            .as_ref()
            .map_err(String::clone)
            .and_then(|files| parse::parse(self.level, self.kinds, files));
        let contents: String = files.iter().flatten().flat_map(|file| [file.text.as_str(), "\0"]).collect();
        self.reloads.record(parsed.is_ok().then_some(contents.as_bytes()));
        parsed
    }
}

fn paths_with_content(files: &Result<Vec<ManifestFile>, String>) -> Vec<PathBuf> {
    let with_content = files.iter().flatten().filter(|file| !file.text.trim().is_empty());
    with_content.map(|file| file.path.clone()).collect()
}

fn refuse_emptied(files: Vec<ManifestFile>, in_effect: &[PathBuf]) -> Result<Vec<ManifestFile>, String> {
    match files.iter().find(|file| file.text.trim().is_empty() && in_effect.contains(&file.path)) {
        Some(file) => Err(format!("{} is empty: delete it to remove its objects", file.path.display())),
        None => Ok(files),
    }
}

/// Reads the manifests in a directory, in the order of their names. Follows symlinks, and skips subdirectories.
async fn read_directory(directory: &Path) -> Result<Vec<ManifestFile>, String> {
    let failed = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    let mut entries = tokio::fs::read_dir(directory).await.map_err(|error| failed(directory, error))?;
    let mut files = Vec::new();
    let mut remaining = MAX_BYTES;
    while let Some(entry) = entries.next_entry().await.map_err(|error| failed(directory, error))? {
        let path = entry.path();
        if path
            .extension()
            .is_some_and(|found| EXTENSIONS.iter().any(|known| found.eq_ignore_ascii_case(known)))
        {
            let text = read_file(&path, &mut remaining).await.map_err(|error| failed(&path, error))?;
            files.extend(text.map(|text| ManifestFile { path, text }));
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

/// Reads a regular file and subtracts its size from `remaining`. Returns `None` for anything else.
async fn read_file(path: &Path, remaining: &mut u64) -> io::Result<Option<String>> {
    let metadata = tokio::fs::metadata(path).await?;
    if !metadata.is_file() {
        return Ok(None);
    }
    let too_large = || io::Error::other(format!("the manifests exceed {MAX_BYTES} bytes"));
    *remaining = remaining.checked_sub(metadata.len()).ok_or_else(too_large)?;
    tokio::fs::read(path).await.and_then(kube_shared_base::text::decode).map(Some)
}
