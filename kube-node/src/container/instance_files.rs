//! Removes the files that each container instance leaves outside the runtime: its log, rotated logs,
//! termination message and interruption marker.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use kube_node_host::{files::holds_only, safe_dir::SafeDir};

use super::interruption::MARKER_EXTENSION;
use crate::{
    Error,
    config::{Config, PodFilesMode},
    host::blocking::blocking,
    pod::config::log_dir,
    seam::PodRef,
    storage::volumes::PodDirs,
};

/// Removes the files of a container's instances whose attempt number satisfies `is_obsolete`. Failures are logged.
pub(crate) async fn remove_instance_files(
    config: &Config,
    pod: &PodRef,
    container: &str,
    is_obsolete: impl Fn(u32) -> bool + Send + 'static,
) {
    let messages = PodDirs::new(&config.root_dir, &pod.uid).containers();
    let dirs = [log_dir(&config.log_dir, pod), messages].map(|dir| dir.join(container));
    run_removal(config, pod, move || remove_obsolete(&dirs, is_obsolete)).await;
}

/// Removes as many of the files as possible, and returns the first error.
fn remove_obsolete(dirs: &[PathBuf], is_obsolete: impl Fn(u32) -> bool) -> io::Result<()> {
    let mut result = Ok(());
    for dir in dirs {
        // A container that never started has no directories, and what cannot be listed cannot be removed.
        let Ok(entries) = fs::read_dir(dir) else { continue };
        for entry in entries.flatten() {
            let attempt = entry.file_name().to_str().and_then(parse_attempt);
            if attempt.is_some_and(&is_obsolete) {
                let removed = ignore_missing(fs::remove_file(entry.path()));
                result = result.and(removed);
            }
        }
    }
    result
}

/// Removes all logs of a pod. Failures are logged.
pub(crate) async fn remove_logs(config: &Config, pod: &PodRef) {
    let dir = log_dir(&config.log_dir, pod);
    run_removal(config, pod, move || SafeDir::remove_path(&dir)).await;
}

async fn run_removal(
    config: &Config,
    pod: &PodRef,
    remove: impl FnOnce() -> io::Result<()> + Send + 'static,
) {
    if config.files == PodFilesMode::Skip {
        return;
    }

    if let Err(error) = blocking(move || remove().map_err(Error::io("remove container files"))).await {
        tracing::warn!(%pod, %error, "failed to clean up after a container, so its files stay on disk");
    }
}

/// Returns whether `dir` holds nothing but one directory per container with the files of its instances.
pub(crate) fn holds_only_instance_files(dir: &Path) -> bool {
    holds_only(dir, |container| holds_only(&dir.join(container), |file| parse_attempt(file).is_some()))
}

/// Parses the attempt number from the name of a termination message (`3`), a log (`3.log`), a rotated log
/// (`3.log.20260101-000000.gz`) or an interruption marker (`3.interrupted.ID`).
fn parse_attempt(file: &str) -> Option<u32> {
    let mut parts = file.split('.');
    let attempt = parts.next()?.parse().ok()?;
    matches!(parts.next(), None | Some("log" | MARKER_EXTENSION)).then_some(attempt)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
