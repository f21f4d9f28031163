//! Deduplicates a reflector's warnings about API server failures and undecodable objects.

use std::collections::HashMap;
use std::error::Error;

use crate::outage::{self, Outage};
use crate::{Key, unreadable::UndecodableObject};

/// Tracks the warnings already logged, so that each is logged only once.
#[derive(Debug)]
pub(crate) struct WarningLog {
    path: String,
    /// The kind as reported by the API server, or the request path until the first list response.
    kind: String,
    outage: Outage,
    /// The undecodable objects already logged. An entry is removed when its object is deleted.
    logged: HashMap<Key, LoggedDecodeFailure>,
}

#[derive(Debug)]
struct LoggedDecodeFailure {
    version: Option<String>,
    /// Whether the latest list contains the object.
    listed: bool,
}

impl WarningLog {
    pub(crate) fn new(path: &str) -> Self {
        Self {
            path: path.to_owned(),
            kind: path.to_owned(),
            outage: Outage::default(),
            logged: HashMap::new(),
        }
    }

    /// Records the arrival of a list page, which clears the failure state.
    pub(crate) fn on_page(&mut self, kind: &str, first: bool) {
        self.on_success();
        if let Some(kind) = kind.strip_suffix("List").filter(|kind| !kind.is_empty()) {
            kind.clone_into(&mut self.kind);
        }
        if first {
            for entry in self.logged.values_mut() {
                entry.listed = false;
            }
        }
    }

    /// Drops the logged warnings of undecodable objects that the completed list did not contain.
    pub(crate) fn on_list_complete(&mut self) {
        self.logged.retain(|_, entry| entry.listed);
    }

    pub(crate) fn has_logged_objects(&self) -> bool {
        !self.logged.is_empty()
    }

    pub(crate) fn forget(&mut self, key: &Key) {
        self.logged.remove(key);
    }

    /// Logs a decode failure, once per resourceVersion of the object.
    pub(crate) fn warn_undecodable(&mut self, object: &UndecodableObject, error: &dyn Error) {
        let key = object.key();
        let version = object.metadata.resource_version.clone();
        if self.record_if_new(key.clone(), version.clone()) {
            let version = version.unwrap_or_default();
            tracing::warn!(kind = self.kind, object = %key, version, %error, "failed to decode object, skipping it");
        }
    }

    fn record_if_new(&mut self, key: Key, version: Option<String>) -> bool {
        let previous =
            self.logged.insert(key, LoggedDecodeFailure { version: version.clone(), listed: true });
        previous.is_none_or(|previous| previous.version != version)
    }

    pub(crate) fn on_success(&mut self) {
        self.outage.recovered();
    }

    pub(crate) fn warn_failure(&mut self, error: &kube::Error) {
        outage::record_failure(&mut self.outage, &format!("list or watch {}", self.path), error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_warning_is_logged_once_per_resource_version() {
        let mut warnings = WarningLog::new("/api/v1/pods");
        let is_new = |warnings: &mut WarningLog, name: &str, version: &str| {
            warnings.record_if_new(Key::new("ns", name), Some(version.to_owned()))
        };
        assert!(is_new(&mut warnings, "a", "1") && is_new(&mut warnings, "b", "1"));
        warnings.on_page("PodList", true);
        assert!(!is_new(&mut warnings, "a", "1"), "the next list has it too");
        warnings.on_list_complete();
        assert_eq!(warnings.logged.len(), 1, "the list did not have the other one");
        assert!(is_new(&mut warnings, "a", "2"));
        warnings.forget(&Key::new("ns", "a"));
        assert!(warnings.logged.is_empty());
    }
}
