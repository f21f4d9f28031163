//! Lists the cached CNI attachments.

use std::io;

use super::{CacheFile, CacheRecord, file_name, parse, results_dir};
use crate::{Attachment, Config, Error, Result};

/// Returns the cached records of all networks, limited to one container interface if `only` is set. Fails
/// rather than returning a partial list, which would make `GC` release addresses that are in use.
pub(crate) async fn list_records(config: &Config, only: Option<&Attachment>) -> Result<Vec<CacheRecord>> {
    let (config, only, context) =
        (config.clone(), only.cloned(), format!("reading {}", results_dir(config).display()));
    let listed = tokio::task::spawn_blocking(move || list(&config, only.as_ref())).await;
    listed.unwrap_or_else(|error| Err(error.into())).map_err(Error::io(context))
}

fn list(config: &Config, only: Option<&Attachment>) -> io::Result<Vec<CacheRecord>> {
    let suffixes = only
        .map(|a| [file_name("", &a.container_id, &a.ifname), format!("-{}-{}", a.container_id, a.ifname)]);
    let mut found = Vec::new();
    for file in ignore_not_found(std::fs::read_dir(results_dir(config)))?.into_iter().flatten() {
        let path = file?.path();
        if !path.is_file()
            || suffixes
                .as_ref()
                .is_some_and(|suffixes| !suffixes.iter().any(|end| path.to_string_lossy().ends_with(end)))
        {
            continue;
        }
        let Some(record) = ignore_not_found(std::fs::read(&path))?.and_then(|json| parse(&path, &json))
        else {
            continue;
        };
        let entry = CacheFile::new(config, &record.network_name, &record.attachment());
        // Comparing the file's path with the record's own path skips temporary files left by an interrupted write.
        if record.belongs_to(&entry.network, only.unwrap_or(&entry.attachment))
            && [entry.path, entry.legacy_path].contains(&path)
        {
            found.push(record);
        }
    }
    Ok(found)
}

fn ignore_not_found<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    read.map(Some)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}
