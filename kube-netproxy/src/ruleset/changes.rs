//! A bounded journal of ruleset changes, so that a dataplane can sync incrementally instead of comparing
//! everything.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use super::FrontendKey;

/// Number of journal entries kept. Older versions need a full sync.
const CAPACITY: usize = 8192;

/// Identifies one state of a [`super::Ruleset`]. Versions of different rulesets, including clones, never match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    origin: u64,
    number: u64,
}

/// One difference between two versions of a ruleset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Change {
    /// A frontend was added, changed or removed.
    Frontend(FrontendKey),
    /// The address of a node-local endpoint was added or removed.
    LocalEndpoint(IpAddr),
}

impl Change {
    pub(crate) fn frontend(self) -> Option<FrontendKey> {
        match self {
            Self::Frontend(key) => Some(key),
            Self::LocalEndpoint(_) => None,
        }
    }

    pub(crate) fn local_endpoint(self) -> Option<IpAddr> {
        match self {
            Self::LocalEndpoint(address) => Some(address),
            Self::Frontend(_) => None,
        }
    }
}

/// The most recent changes of a ruleset.
#[derive(Debug)]
pub(super) struct ChangeJournal {
    origin: u64,
    number: u64,
    entries: VecDeque<Change>,
}

impl ChangeJournal {
    pub(super) fn push(&mut self, change: Change) {
        self.number += 1;
        self.entries.push_back(change);
        if self.entries.len() > CAPACITY {
            self.entries.pop_front();
        }
    }

    pub(super) fn version(&self) -> Version {
        Version { origin: self.origin, number: self.number }
    }

    /// Returns the changes after `base`, or `None` if it is of another ruleset or older than the journal.
    pub(super) fn since(&self, base: Option<Version>) -> Option<BTreeSet<Change>> {
        let base = base.filter(|base| base.origin == self.origin)?;
        let behind = usize::try_from(self.number.saturating_sub(base.number)).ok()?;
        let skipped = self.entries.len().checked_sub(behind)?;
        Some(self.entries.iter().skip(skipped).copied().collect())
    }
}

impl Default for ChangeJournal {
    fn default() -> Self {
        static ORIGIN: AtomicU64 = AtomicU64::new(0);
        Self { origin: ORIGIN.fetch_add(1, Ordering::Relaxed), number: 0, entries: VecDeque::new() }
    }
}

/// A cloned ruleset diverges from the original, so it starts a new journal.
impl Clone for ChangeJournal {
    fn clone(&self) -> Self {
        Self::default()
    }
}
