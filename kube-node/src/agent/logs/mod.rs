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

use std::{path::Path, time::Duration};

use jiff::Timestamp;
use kube_shared_base::next_poll;
use tokio::time::Instant;

use crate::{
    Clock, Error, Result,
    config::{Config, PodFilesMode},
    seam::{ContainerFilter, ContainerState, Runtime},
};

pub(super) use links::run_symlink_sync;
pub(super) use orphans::remove_orphans;

/// The delay of the check after a rotation, which keeps up with a container that floods its log. The names of
/// rotated logs must be a second apart.
const FLOOD_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The limits of one container's logs.
#[derive(Clone, Copy)]
struct Retention {
    max_files: u32,
    max_size: u64,
}

/// Periodically rotates the logs of running containers. Never returns.
pub(super) async fn rotate(runtime: &dyn Runtime, clock: Clock, config: &Config) {
    if config.files == PodFilesMode::Skip {
        std::future::pending::<()>().await;
    }

    let mut has_rotated = false;
    loop {
        let mut next = next_poll(config.container_log_check);
        if has_rotated {
            next = next.min(Instant::now() + FLOOD_CHECK_INTERVAL);
        }
        tokio::time::sleep_until(next).await;

        has_rotated = match rotate_oversized_logs(runtime, clock, config).await {
            Ok(has_rotated) => has_rotated,
            Err(error) => {
                tracing::debug!(%error, "failed to list the containers, skipping this check of their logs");
                false
            }
        };
    }
}

/// Returns whether any log was rotated.
async fn rotate_oversized_logs(runtime: &dyn Runtime, clock: Clock, config: &Config) -> Result<bool> {
    let filter = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
    let mut containers = runtime.containers(&filter).await?;
    let max_size = config.container_log_max_size;

    // One call for all logs, because each hand-off wakes two threads.
    let oversized = tokio::task::spawn_blocking(move || {
        containers.retain(|container| container.log_path.metadata().is_ok_and(|log| log.len() > max_size));
        containers
    });

    let oversized = oversized.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to measure the container logs, retrying later");
        Vec::new()
    });

    let retention = Retention { max_files: config.container_log_max_files, max_size };
    let mut has_rotated = false;
    for container in oversized {
        let path = container.log_path.as_path();
        match rotate_log(path, clock.now(), retention, runtime.reopen_log(&container.id)).await {
            Ok(()) => has_rotated = true,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to rotate a container log, retrying later");
            }
        }
    }
    Ok(has_rotated)
}

/// Rotates one log, leaving at most `max_files` files including the new one. `reopen` makes the runtime create
/// the new one.
async fn rotate_log(
    path: &Path,
    now: Timestamp,
    retention: Retention,
    reopen: impl Future<Output = Result<()>>,
) -> Result<()> {
    // The new log and the log being rotated count toward `max_files`, so keep two fewer old logs.
    let keep = retention.max_files.saturating_sub(2) as usize;
    // A single log that is larger than all files together may be is a flood, and is not kept.
    let flood_size = retention.max_size.saturating_mul(retention.max_files.into());

    let target = files::rotated_path(path, now);
    let from = path.to_owned();
    let to = target.clone();
    let renamed = tokio::task::spawn_blocking(move || {
        files::prune_and_compress(&from, keep, flood_size)?;
        files::rename(&from, &to)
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
