//! Lists the cached CNI attachments.

use std::path::Path;
use std::{fs, io};

use super::{CacheFile, CacheRecord, file_name, ignore_not_found, parse, results_dir};
use crate::{Attachment, Config, Error, Result};

/// Returns the cached records of all networks, limited to one container interface if `only` is set. Fails
/// rather than returning a partial list, which would make `GC` release addresses that are in use.
pub(crate) async fn list_records(config: &Config, only: Option<&Attachment>) -> Result<Vec<CacheRecord>> {
    let context = format!("reading {}", results_dir(config).display());
    let config = config.clone();
    let only = only.cloned();

    let listed = tokio::task::spawn_blocking(move || list(&config, only.as_ref())).await;
    listed.unwrap_or_else(|error| Err(error.into())).map_err(Error::io(context))
}

fn list(config: &Config, only: Option<&Attachment>) -> io::Result<Vec<CacheRecord>> {
    let Some(entries) = ignore_not_found(fs::read_dir(results_dir(config)))? else { return Ok(Vec::new()) };
    let suffixes = only.map(FileNameSuffixes::new);

    let mut records = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if !path.is_file() || suffixes.as_ref().is_some_and(|suffixes| !suffixes.matches(&path)) {
            continue;
        }

        // A concurrent `DEL` may have removed the file.
        let Some(json) = ignore_not_found(fs::read(&path))? else { continue };
        let Some(record) = parse(&path, &json) else { continue };

        // Comparing the file's path with the record's own path skips temporary files left by an interrupted write.
        let file = CacheFile::new(config, &record.network_name, &record.attachment());
        let is_at_own_path = path == file.path || path == file.legacy_path;
        if is_at_own_path && record.belongs_to(&file.network, only.unwrap_or(&file.attachment)) {
            records.push(record);
        }
    }
    Ok(records)
}

/// The endings of one container interface's cache file names, on any network. Other files need not be read.
struct FileNameSuffixes {
    escaped: String,
    legacy: String,
}

impl FileNameSuffixes {
    fn new(Attachment { container_id, ifname, .. }: &Attachment) -> Self {
        Self { escaped: file_name("", container_id, ifname), legacy: format!("-{container_id}-{ifname}") }
    }

    fn matches(&self, path: &Path) -> bool {
        let path = path.to_string_lossy();
        path.ends_with(&self.escaped) || path.ends_with(&self.legacy)
    }
}
