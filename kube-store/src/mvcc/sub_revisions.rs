//! Collects sub-revisions: the index, within its transaction, of the change that wrote a key. Clients never
//! see them, but etcd's hashes include them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::MvccState;
use crate::{Result, Revision};

/// An incremental scan that collects the non-zero sub-revisions of all keys.
#[derive(Debug)]
pub(crate) struct SubRevisionScan {
    at: Revision,
    next: Bytes,
    found: BTreeMap<Bytes, u32>,
}

impl SubRevisionScan {
    /// Starts a scan of all keys at `revision`.
    pub(crate) fn new(revision: Revision) -> Self {
        Self { at: revision, next: Bytes::new(), found: BTreeMap::new() }
    }

    /// Visits up to `budget` keys and returns whether the scan is complete. Fails if the revision has been
    /// compacted meanwhile.
    pub(crate) fn step(&mut self, state: &MvccState, budget: usize) -> Result<bool> {
        state.check_revision(self.at, state.visible)?;
        for (visited, (key, history)) in state.histories_between(&self.next, None).enumerate() {
            if visited == budget {
                self.next = key.clone();
                return Ok(false);
            }
            if let Some(version) = history.at(self.at).filter(|version| version.sub > 0) {
                self.found.insert(key.clone(), version.sub);
            }
        }
        Ok(true)
    }

    pub(crate) fn finish(self) -> BTreeMap<Bytes, u32> {
        self.found
    }
}
