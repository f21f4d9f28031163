//! Lists the cache.

use std::io;

use super::{Entry, Kept, file_name, folder, parse};
use crate::{Attachment, Config, Error, Result};

/// Everything that is kept, of all networks; with `only`, of that container's interface. A partial list would make `GC` release addresses in use.
pub(crate) async fn all(config: &Config, only: Option<&Attachment>) -> Result<Vec<Kept>> {
    let (config, only, doing) =
        (config.clone(), only.cloned(), format!("reading {}", folder(config).display()));
    let listed = tokio::task::spawn_blocking(move || list(&config, only.as_ref())).await;
    listed.unwrap_or_else(|error| Err(error.into())).map_err(Error::io(doing))
}

fn list(config: &Config, only: Option<&Attachment>) -> io::Result<Vec<Kept>> {
    let ends = only
        .map(|a| [file_name("", &a.container_id, &a.ifname), format!("-{}-{}", a.container_id, a.ifname)]);
    let mut found = Vec::new();
    for file in if_present(std::fs::read_dir(folder(config)))?.into_iter().flatten() {
        let path = file?.path();
        if !path.is_file()
            || ends.as_ref().is_some_and(|ends| !ends.iter().any(|end| path.to_string_lossy().ends_with(end)))
        {
            continue;
        }
        let Some(kept) = if_present(std::fs::read(&path))?.and_then(|json| parse(&path, &json)) else {
            continue;
        };
        let entry = Entry::of(config, &kept.network_name, &kept.attachment());
        // What was being written when a process ended has other names.
        if kept.is_of(&entry.network, only.unwrap_or(&entry.attachment))
            && [entry.path, entry.unescaped].contains(&path)
        {
            found.push(kept);
        }
    }
    Ok(found)
}

fn if_present<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    read.map(Some)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}
