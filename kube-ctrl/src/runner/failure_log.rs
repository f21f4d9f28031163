//! The current failures of custom controllers, for the report of a test that times out.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Informers, Key};

const MAX_FAILURES: usize = 10;

/// The kinds that custom controllers wait for, and the last error of their keys that failed most recently. Clones
/// share their state.
#[derive(Clone, Debug, Default)]
pub struct FailureLog(Arc<Mutex<FailureLogState>>);

#[derive(Debug, Default)]
struct FailureLogState {
    /// The references are weak, since the caches must not outlive their manager.
    controllers: Vec<(&'static str, Weak<Informers>)>,
    /// The oldest comes first.
    failures: Vec<KeyFailure>,
}

#[derive(Debug)]
struct KeyFailure {
    controller: &'static str,
    key: Key,
    error: String,
}

impl FailureLog {
    /// Returns a line for each kind that a controller lacks, and then for each failing key, the latest last.
    pub fn describe(&self) -> Vec<String> {
        let state = self.0.lock();
        let mut lines = Vec::new();

        for (controller, informers) in &state.controllers {
            let Some(informers) = informers.upgrade() else { continue };
            for kind in informers.absent_kinds() {
                lines.push(format!("{controller} waits until {} {} is served", kind.api_version, kind.kind));
            }
        }

        for KeyFailure { controller, key, error } in &state.failures {
            lines.push(format!("{controller} failed to reconcile {key}: {error}"));
        }
        lines
    }

    pub(crate) fn register(&self, controller: &'static str, informers: &Arc<Informers>) {
        self.0.lock().controllers.push((controller, Arc::downgrade(informers)));
    }

    pub(super) fn record(&self, controller: &'static str, key: &Key, error: String) {
        self.forget(controller, key);

        let mut state = self.0.lock();
        state.failures.push(KeyFailure { controller, key: key.clone(), error });
        if state.failures.len() > MAX_FAILURES {
            state.failures.remove(0);
        }
    }

    pub(super) fn forget(&self, controller: &str, key: &Key) {
        self.0.lock().failures.retain(|failure| failure.controller != controller || failure.key != *key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_log_keeps_the_last_error_of_the_latest_keys() {
        let log = FailureLog::default();
        for number in 0..100 {
            let key = Key::cluster(format!("key{number}"));
            log.record("sites", &key, "first".into());
            log.record("sites", &key, "second".into());
        }

        let lines = log.describe();
        assert_eq!(lines.len(), MAX_FAILURES);
        assert_eq!(lines[0], "sites failed to reconcile key90: second");
    }
}
