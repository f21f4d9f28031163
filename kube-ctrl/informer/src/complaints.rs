//! What a follower has to say about the server and its objects, each thing once.

use std::collections::HashMap;
use std::error::Error;

use crate::{Key, legible::Unreadable};

/// What has been said.
#[derive(Debug)]
pub(crate) struct Complaints {
    path: String,
    /// What the server calls the kind, or the path until it has said so.
    kind: String,
    /// The last attempt failed as well.
    failing: bool,
    /// Objects that could not be read; each is forgotten when it is gone.
    named: HashMap<Key, Named>,
}

#[derive(Debug)]
struct Named {
    version: Option<String>,
    /// Whether the newest list has it.
    listed: bool,
}

impl Complaints {
    pub(crate) fn about(path: &str) -> Self {
        Self { path: path.to_owned(), kind: path.to_owned(), failing: false, named: HashMap::new() }
    }

    /// A page of a list has come.
    pub(crate) fn page(&mut self, kind: &str, first: bool) {
        self.failing = false;
        if let Some(kind) = kind.strip_suffix("List").filter(|kind| !kind.is_empty()) {
            kind.clone_into(&mut self.kind);
        }
        if first {
            self.named.values_mut().for_each(|named| named.listed = false);
        }
    }

    /// All pages have been read.
    pub(crate) fn listed(&mut self) {
        self.named.retain(|_, named| named.listed);
    }

    pub(crate) fn names_any(&self) -> bool {
        !self.named.is_empty()
    }

    pub(crate) fn forget(&mut self, key: &Key) {
        self.named.remove(key);
    }

    /// Says that an object could not be read, unless that has been said of this version.
    pub(crate) fn name(&mut self, object: &Unreadable, error: &dyn Error) {
        let (key, version) = (object.key(), object.metadata.resource_version.clone());
        if self.is_news(key.clone(), version.clone()) {
            let version = version.unwrap_or_default();
            tracing::warn!(kind = self.kind, object = %key, version, %error, "failed to decode object, skipping it");
        }
    }

    fn is_news(&mut self, key: Key, version: Option<String>) -> bool {
        let known = self.named.insert(key, Named { version: version.clone(), listed: true });
        known.is_none_or(|known| known.version != version)
    }

    /// Says that the server cannot be listed or watched, once until it can.
    pub(crate) fn fail(&mut self, error: &dyn Error) {
        if std::mem::replace(&mut self.failing, true) {
            tracing::debug!(path = self.path, %error, "list or watch still failing");
        } else {
            tracing::warn!(path = self.path, %error, "list or watch failed, retrying");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_news_once_for_each_version_and_forgotten_with_it() {
        let mut complaints = Complaints::about("/api/v1/pods");
        let is_news = |complaints: &mut Complaints, name: &str, version: &str| {
            complaints.is_news(Key::new("ns", name), Some(version.to_owned()))
        };
        assert!(is_news(&mut complaints, "a", "1") && is_news(&mut complaints, "b", "1"));
        complaints.page("PodList", true);
        assert!(!is_news(&mut complaints, "a", "1"), "the next list has it too");
        complaints.listed();
        assert_eq!(complaints.named.len(), 1, "the list did not have the other one");
        assert!(is_news(&mut complaints, "a", "2"));
        complaints.forget(&Key::new("ns", "a"));
        assert!(complaints.named.is_empty());
    }
}
