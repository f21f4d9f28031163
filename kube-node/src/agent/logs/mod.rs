//! Rotates container logs so that they do not fill the disk.
//!
//! A log that exceeds the size limit is renamed with a timestamp suffix, and the runtime is told to reopen
//! it. The newest rotated log stays uncompressed for clients that are still reading it, older ones are
//! compressed, and the oldest are removed. All of a pod's logs are removed once the pod is deleted from the
//! API server and its containers are gone.

mod files;
mod links;
mod orphans;
#[cfg(test)]
mod tests;

use std::path::Path;

use jiff::Timestamp;
use kube_api_clock::next_poll;

use crate::{
    Clock, Error, Result,
    config::{Config, PodFilesMode},
    seam::{ContainerFilter, ContainerState, Runtime},
};

pub(super) use links::run_symlink_sync as keep_links;
pub(super) use orphans::remove_orphans;

/// Periodically rotates the logs of running containers. Never returns.
pub(super) async fn rotate(runtime: &dyn Runtime, clock: Clock, config: &Config) {
    if config.files == PodFilesMode::Skip {
        std::future::pending::<()>().await;
    }
    loop {
        tokio::time::sleep_until(next_poll(config.container_log_check)).await;
        if let Err(error) = rotate_oversized_logs(runtime, clock, config).await {
            tracing::debug!(%error, "container log rotation check failed");
        }
    }
}

async fn rotate_oversized_logs(runtime: &dyn Runtime, clock: Clock, config: &Config) -> Result<()> {
    let filter = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
    let mut containers = runtime.containers(&filter).await?;
    let max_size = config.container_log_max_size;

    // One call for all logs, because each hand-off wakes two threads.
    let oversized = tokio::task::spawn_blocking(move || {
        containers.retain(|container| container.log_path.metadata().is_ok_and(|log| log.len() > max_size));
        containers
    });

    for container in oversized.await.unwrap_or_default() {
        let path = container.log_path.as_path();
        let reopen = runtime.reopen_log(&container.id);
        if let Err(error) = rotate_log(path, clock.now(), config.container_log_max_files, reopen).await {
            tracing::warn!(path = %path.display(), %error, "failed to rotate a container log");
        }
    }
    Ok(())
}

/// Rotates one log, leaving at most `max_files` files including the new one.
async fn rotate_log(
    path: &Path,
    now: Timestamp,
    max_files: u32,
    reopen: impl Future<Output = Result<()>>,
) -> Result<()> {
    let target = files::rotated_path(path, now);
    // The new log and the log being rotated count toward `max_files`, so keep two fewer old logs.
    let keep = max_files.saturating_sub(2) as usize;
    let log = path.to_owned();
    let to = target.clone();
    let renamed = tokio::task::spawn_blocking(move || {
        files::prune_and_compress(&log, keep)?;
        files::rename(&log, &to)
    });
    renamed.await.map_err(|error| Error::Failed(error.to_string()))??;
    if let Err(error) = reopen.await {
        // The runtime keeps writing to the old file, so restore its name unless a new file has taken it.
        if !tokio::fs::try_exists(path).await.unwrap_or(true) {
            files::rename(&target, path)?;
        }
        return Err(error);
    }
    Ok(())
}
