//! Maintains a symlink to each container's log in `/var/log/containers`, named as log collectors expect.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::{FutureExt, StreamExt};

use crate::{
    Error, Result,
    config::{Config, PodFilesMode},
    host::blocking::blocking,
    pod::names,
    seam::{ContainerFilter, ContainerStatus, Runtime},
};

/// The debounce delay, so that containers that start together cause only one listing.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// File names are limited to 255 bytes, including the `.log` extension.
const MAX_STEM_LEN: usize = 251;
/// The number of components of a log's path below the log directory: `POD/CONTAINER/ATTEMPT.log`.
const LOG_PATH_DEPTH: usize = 3;

/// Keeps the log symlinks in sync with the runtime's containers. Never returns.
pub(in crate::agent) async fn run_symlink_sync(runtime: &dyn Runtime, config: &Config) {
    let dir = match &config.container_log_links {
        Some(dir) if config.files == PodFilesMode::Write => dir,
        _ => return std::future::pending().await,
    };

    // A stream that has ended would be ready all the time, and make the loop spin.
    let mut events = runtime.events().chain(futures::stream::pending());
    loop {
        if let Err(error) = sync_symlinks(runtime, dir, &config.log_dir).await {
            tracing::warn!(%error, "failed to link container logs, retrying");
        }

        // A timeout leads to a sync just as an event does, in case events were lost.
        let _ = tokio::time::timeout(config.relist, events.next()).await;
        tokio::time::sleep(DEBOUNCE).await;

        // The next sync covers all events that have arrived by now.
        while events.next().now_or_never().is_some() {}
    }
}

async fn sync_symlinks(runtime: &dyn Runtime, dir: &Path, log_dir: &Path) -> Result<()> {
    let containers = runtime.containers(&ContainerFilter::default()).await?;
    let desired = containers.iter().filter_map(|container| symlink_for(container, log_dir)).collect();
    let dir = dir.to_owned();
    let log_dir = log_dir.to_owned();
    blocking(move || apply_symlinks(&dir, &log_dir, desired).map_err(Error::io(dir.display().to_string())))
        .await
}

/// Returns the name and target of a container's log symlink.
fn symlink_for(container: &ContainerStatus, log_dir: &Path) -> Option<(String, PathBuf)> {
    let pod = container.labels.get(names::POD_NAME)?;
    let namespace = container.labels.get(names::POD_NAMESPACE)?;
    let mut name = format!("{pod}_{namespace}_{}-{}", container.name, container.id.0);
    name.truncate(name.floor_char_boundary(MAX_STEM_LEN));
    // A slash would put the symlink into another directory.
    if name.contains('/') {
        return None;
    }

    // Use only the last components of the log path, since the runtime may report the log directory under the
    // path it had before it was mounted at `log_dir`.
    let reported_dir = container.log_path.ancestors().nth(LOG_PATH_DEPTH)?;
    let relative = container.log_path.strip_prefix(reported_dir).ok()?;
    Some((name + ".log", log_dir.join(relative)))
}

/// Creates the symlinks whose logs exist, and removes dangling symlinks into `log_dir`. Other symlinks may
/// belong to another kubelet and are kept.
fn apply_symlinks(dir: &Path, log_dir: &Path, desired: BTreeMap<String, PathBuf>) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;

    let mut missing = desired;
    for entry in dir.read_dir()?.flatten() {
        if let Some(name) = entry.file_name().to_str()
            && missing.contains_key(name)
        {
            missing.remove(name);
        } else if is_dangling_link_into(&entry.path(), log_dir) {
            std::fs::remove_file(entry.path())?;
        }
    }

    for (name, target) in missing {
        if target.exists() {
            std::os::unix::fs::symlink(target, dir.join(name))?;
        }
    }
    Ok(())
}

fn is_dangling_link_into(path: &Path, log_dir: &Path) -> bool {
    path.read_link().is_ok_and(|target| target.starts_with(log_dir) && !target.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_symlinks_are_created_and_removed_with_logs() {
        let dir = tempfile::tempdir().unwrap();
        let links = dir.path().join("containers");
        let pods = dir.path().join("pods");
        let log = pods.join("0.log");
        std::fs::create_dir(&pods).unwrap();
        std::fs::write(&log, "said").unwrap();
        apply_symlinks(
            &links,
            &pods,
            [("web.log".into(), log.clone()), ("early.log".into(), pods.join("1.log"))].into(),
        )
        .unwrap();
        std::os::unix::fs::symlink("/elsewhere", links.join("foreign.log")).unwrap();
        assert_eq!(std::fs::read_to_string(links.join("web.log")).unwrap(), "said");
        std::fs::remove_file(log).unwrap();
        apply_symlinks(&links, &pods, BTreeMap::new()).unwrap();
        let remaining: Vec<_> = links.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(remaining, ["foreign.log"]);
    }
}
