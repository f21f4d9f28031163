//! Reloads configuration files while the server runs.
//!
//! Each file is polled every five seconds. An invalid file leaves the previous configuration in effect. The
//! failure is logged, and counted in `/metrics` under upstream's names.
#![expect(missing_docs, reason = "internal")]

mod metrics;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_shared_base::next_poll;

pub use metrics::{ConfigReloadMetrics, register};

/// The interval at which a configuration file is polled.
pub const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A configuration file that is polled for changes.
#[derive(Debug, Clone)]
pub struct WatchedConfigFile {
    path: PathBuf,
    /// The last contents that were read, whether valid or not.
    text: String,
    reloads: Arc<ConfigReloadMetrics>,
}

/// A configuration file cannot be read. The message includes the cause.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", .path.display())]
pub struct ConfigReadError {
    pub path: PathBuf,
    pub source: std::io::Error,
}

impl WatchedConfigFile {
    /// Reads a configuration file. `subject` names the configuration in logs and metrics.
    pub fn open(path: PathBuf, subject: &'static str) -> Result<Self, ConfigReadError> {
        let text = match kube_shared_base::text::read(&path) {
            Ok(text) => text,
            Err(source) => return Err(ConfigReadError { path, source }),
        };
        let reloads = Arc::new(ConfigReloadMetrics::new(subject, text.as_bytes()));
        Ok(Self { path, text, reloads })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn reloads(&self) -> Arc<ConfigReloadMetrics> {
        Arc::clone(&self.reloads)
    }

    /// Polls the file and calls `apply` with its contents whenever they change, until `target` is dropped.
    pub async fn run<T: Send + Sync, E: Display>(
        mut self,
        target: Weak<T>,
        apply: impl Fn(&T, &str) -> Result<(), E> + Send,
    ) {
        let mut is_missing = false;
        loop {
            tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
            let Some(target) = target.upgrade() else { return };
            let text = match read_file(&self.path).await {
                Ok(text) => text,
                Err(error) => {
                    // Report a missing file only once: it may be in the middle of being replaced.
                    if !is_missing {
                        self.record_failure(&error);
                    }
                    is_missing = true;
                    continue;
                }
            };
            is_missing = false;
            if text == self.text {
                continue;
            }

            match apply(&target, &text) {
                Ok(()) => self.record_success(&text),
                Err(error) => self.record_failure(&error),
            }
            self.text = text;
        }
    }

    fn record_success(&self, text: &str) {
        let subject = self.reloads.subject();
        tracing::info!(path = %self.path.display(), "reloaded {subject} configuration");
        self.reloads.record(Some(text.as_bytes()));
    }

    fn record_failure(&self, error: &dyn Display) {
        let path = self.path.display();
        let subject = self.reloads.subject();
        tracing::error!(%path, %error, "{subject} configuration reload failed, keeping the previous one");
        self.reloads.record(None);
    }
}

/// Reads a configuration file on a blocking thread.
pub(crate) async fn read_file(path: &Path) -> std::io::Result<String> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || kube_shared_base::text::read(path)).await?
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn invalid_config_reload_is_counted_once_and_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "1").unwrap();
        let watched = WatchedConfigFile::open(file.path().to_owned(), "authorization").unwrap();
        let reloads = watched.reloads();
        let number = Arc::new(Mutex::new(1));
        let apply = |number: &Mutex<i32>, text: &str| -> Result<(), String> {
            *number.lock() = text.parse().map_err(|_| "no number".to_owned())?;
            Ok(())
        };
        let task = tokio::spawn(watched.run(Arc::downgrade(&number), apply));
        for (text, expected, counts) in
            [("1", 1, [0, 0]), ("x", 1, [0, 1]), ("2", 2, [1, 1]), ("3", 3, [2, 1])]
        {
            std::fs::write(&file, text).unwrap();
            tokio::time::sleep(3 * POLL_INTERVAL).await;
            assert_eq!((*number.lock(), reloads.counts()), (expected, counts), "{text}");
        }
        std::fs::remove_file(&file).unwrap();
        tokio::time::sleep(3 * POLL_INTERVAL).await;
        assert_eq!((*number.lock(), reloads.counts()), (3, [2, 2]));
        drop(number);
        task.await.unwrap();
    }
}
