//! Configuration files that take effect while the server runs.
//!
//! A file is looked at every five seconds. What makes no sense leaves in force what was said before, and is named in the log and counted in
//! `/metrics` under upstream's names.

mod metrics;

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use metrics::{Reloads, register};

/// How often a file is looked at.
pub const EVERY: Duration = Duration::from_secs(5);

/// A file that may change.
#[derive(Debug, Clone)]
pub struct Watched {
    path: PathBuf,
    /// What it said last, whether that made sense or not.
    text: String,
    reloads: Arc<Reloads>,
}

impl Watched {
    /// Reads a file, which is the configuration of `subject`.
    pub fn open(path: PathBuf, subject: &'static str) -> Result<Self, String> {
        let text =
            kube_api_compat::text::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let reloads = Arc::new(Reloads::new(subject, text.as_bytes()));
        Ok(Self { path, text, reloads })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn reloads(&self) -> Arc<Reloads> {
        Arc::clone(&self.reloads)
    }

    /// An error that names the file.
    pub fn named(&self, error: impl std::fmt::Display) -> String {
        format!("{}: {error}", self.path.display())
    }

    /// Hands what the file says to `take` whenever that has changed, for as long as the target is there.
    pub async fn follow<T: Send + Sync>(
        mut self,
        target: Weak<T>,
        take: impl Fn(&T, &str) -> Result<(), String> + Send,
    ) {
        let mut is_gone = false;
        loop {
            tokio::time::sleep(EVERY).await;
            let Some(target) = target.upgrade() else { return };
            match tokio::fs::read(&self.path).await.and_then(kube_api_compat::text::decode) {
                Ok(text) if text == self.text => is_gone = false,
                Ok(text) => {
                    self.note(take(&target, &text), &text);
                    (self.text, is_gone) = (text, false);
                }
                // Whoever replaces a file may have removed it a moment ago.
                Err(error) if !std::mem::replace(&mut is_gone, true) => self.note(Err(error.to_string()), ""),
                Err(_) => {}
            }
        }
    }

    fn note(&self, taken: Result<(), String>, text: &str) {
        let (path, subject) = (self.path.display(), self.reloads.subject());
        match &taken {
            Ok(()) => tracing::info!(%path, "reloaded {subject} configuration"),
            Err(error) => {
                tracing::error!(%path, %error, "{subject} configuration reload failed, keeping the previous one")
            }
        }
        self.reloads.count(taken.is_ok().then_some(text.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_file_that_makes_no_sense_is_counted_once_and_changes_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "1").unwrap();
        let watched = Watched::open(file.path().to_owned(), "authorization").unwrap();
        let (reloads, number) = (watched.reloads(), Arc::new(Mutex::new(1)));
        let take = |number: &Mutex<i32>, text: &str| {
            *number.lock() = text.parse().map_err(|_| "no number".to_owned())?;
            Ok(())
        };
        let following = tokio::spawn(watched.follow(Arc::downgrade(&number), take));
        for (text, said, counts) in [("1", 1, [0, 0]), ("x", 1, [0, 1]), ("2", 2, [1, 1]), ("3", 3, [2, 1])] {
            std::fs::write(&file, text).unwrap();
            tokio::time::sleep(3 * EVERY).await;
            assert_eq!((*number.lock(), reloads.counts()), (said, counts), "{text}");
        }
        std::fs::remove_file(&file).unwrap();
        tokio::time::sleep(3 * EVERY).await;
        assert_eq!((*number.lock(), reloads.counts()), (3, [2, 2]));
        drop(number);
        following.await.unwrap();
    }
}
