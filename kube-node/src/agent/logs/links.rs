//! `/var/log/containers`: a link to each container's log, named as log collectors expect.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::{FutureExt, StreamExt};

use crate::config::{Config, Files};
use crate::pod::names;
use crate::seam::{ContainerFilter, ContainerStatus, Runtime};
use crate::volumes::blocking;
use crate::{Error, Result};

/// Containers that start together cost one listing.
const GATHER: Duration = Duration::from_millis(200);
/// File names have 255 bytes, `.log` among them.
const LONGEST_STEM: usize = 251;

/// Keeps the links in step with the runtime's containers. Does not return.
pub(in crate::agent) async fn keep(runtime: &dyn Runtime, config: &Config) {
    let folder = config.container_log_links.as_ref().filter(|_| config.files == Files::Write);
    let Some(folder) = folder else { return std::future::pending().await };
    let mut events = runtime.events().chain(futures::stream::pending());
    loop {
        if let Err(error) = round(runtime, folder, &config.log_dir).await {
            tracing::warn!(%error, "failed to link container logs");
        }
        let _ = tokio::time::timeout(config.relist, events.next()).await;
        tokio::time::sleep(GATHER).await;
        while events.next().now_or_never().is_some() {}
    }
}

async fn round(runtime: &dyn Runtime, folder: &Path, log_dir: &Path) -> Result<()> {
    let containers = runtime.containers(&ContainerFilter::default()).await?;
    let wanted = containers.iter().filter_map(|container| link(container, log_dir)).collect();
    let (folder, log_dir) = (folder.to_owned(), log_dir.to_owned());
    blocking(move || apply(&folder, &log_dir, wanted).map_err(Error::io(folder.display().to_string()))).await
}

/// A container's link and its target.
fn link(container: &ContainerStatus, log_dir: &Path) -> Option<(String, PathBuf)> {
    let (pod, namespace) =
        (container.labels.get(names::POD_NAME)?, container.labels.get(names::POD_NAMESPACE)?);
    let mut name = format!("{pod}_{namespace}_{}-{}", container.name, container.id.0);
    name.truncate(name.floor_char_boundary(LONGEST_STEM));
    // The runtime may know the folder under another name, from before it was mounted at `log_dir`.
    let below = container.log_path.strip_prefix(container.log_path.ancestors().nth(3)?).ok()?;
    (!name.contains('/')).then(|| (name + ".log", log_dir.join(below)))
}

/// Makes the links whose logs exist. Of the others it removes those that point at nothing below `log_dir`; the rest may be another kubelet's.
fn apply(folder: &Path, log_dir: &Path, mut wanted: BTreeMap<String, PathBuf>) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    for entry in folder.read_dir()?.flatten() {
        let is_wanted = entry.file_name().to_str().and_then(|name| wanted.remove(name)).is_some();
        let is_dangling = |target: PathBuf| target.starts_with(log_dir) && !target.exists();
        if !is_wanted && entry.path().read_link().is_ok_and(is_dangling) {
            std::fs::remove_file(entry.path())?;
        }
    }
    let mut missing = wanted.into_iter().filter(|(_, target)| target.exists());
    missing.try_for_each(|(name, target)| std::os::unix::fs::symlink(target, folder.join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_come_and_go_with_their_logs() {
        let folder = tempfile::tempdir().unwrap();
        let (links, pods) = (folder.path().join("containers"), folder.path().join("pods"));
        let log = pods.join("0.log");
        std::fs::create_dir(&pods).unwrap();
        std::fs::write(&log, "said").unwrap();
        apply(
            &links,
            &pods,
            [("web.log".into(), log.clone()), ("early.log".into(), pods.join("1.log"))].into(),
        )
        .unwrap();
        std::os::unix::fs::symlink("/elsewhere", links.join("foreign.log")).unwrap();
        assert_eq!(std::fs::read_to_string(links.join("web.log")).unwrap(), "said");
        std::fs::remove_file(log).unwrap();
        apply(&links, &pods, BTreeMap::new()).unwrap();
        let left: Vec<_> = links.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["foreign.log"]);
    }
}
