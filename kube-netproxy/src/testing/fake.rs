//! An in-memory dataplane for tests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;

use crate::{Change, Changes, Dataplane, Error, Frontend, FrontendKey, Result, Ruleset, SyncStats, Version};

/// An in-memory dataplane that records the rules, updating them incrementally like a real one.
#[derive(Debug, Default)]
pub struct FakeDataplane {
    state: Mutex<FakeDataplaneState>,
}

#[derive(Debug, Default)]
struct FakeDataplaneState {
    version: Option<Version>,
    entries: BTreeMap<Change, Option<Arc<Frontend>>>,
    history: Vec<SyncStats>,
    failures: usize,
}

impl FakeDataplane {
    /// Returns the currently applied frontends.
    #[must_use]
    pub fn frontends(&self) -> BTreeMap<FrontendKey, Arc<Frontend>> {
        let state = self.state.lock();
        let frontend = |(change, frontend): (&Change, &Option<Arc<Frontend>>)| match change {
            Change::Frontend(key) => Some((*key, frontend.clone()?)),
            Change::LocalEndpoint(_) => None,
        };
        state.entries.iter().filter_map(frontend).collect()
    }

    /// Returns the addresses of endpoints on this node.
    #[must_use]
    pub fn local_endpoints(&self) -> Vec<IpAddr> {
        let address = |change: &Change| match change {
            Change::LocalEndpoint(address) => Some(*address),
            Change::Frontend(_) => None,
        };
        self.state.lock().entries.keys().filter_map(address).collect()
    }

    /// Returns the statistics of every sync so far.
    #[must_use]
    pub fn history(&self) -> Vec<SyncStats> {
        self.state.lock().history.clone()
    }

    /// Makes the next `count` syncs fail.
    pub fn fail(&self, count: usize) {
        self.state.lock().failures = count;
    }
}

#[async_trait]
impl Dataplane for FakeDataplane {
    async fn apply(&self, ruleset: &Ruleset) -> Result<SyncStats> {
        self.state.lock().apply(ruleset)
    }

    async fn cleanup(&self) -> Result<()> {
        *self.state.lock() = FakeDataplaneState::default();
        Ok(())
    }
}

impl FakeDataplaneState {
    fn apply(&mut self, ruleset: &Ruleset) -> Result<SyncStats> {
        if self.failures > 0 {
            self.failures -= 1;
            self.version = None;
            let source = std::io::Error::from(std::io::ErrorKind::Interrupted);
            return Err(Error::Io { action: "apply the rules", source });
        }
        let mut applied = SyncStats { rebuilt: self.version.is_none(), ..SyncStats::default() };
        let changes = match ruleset.changes_since(self.version) {
            Changes::These(these) => these,
            Changes::All => {
                let frontends = ruleset.frontends().map(|(key, _)| Change::Frontend(*key));
                let endpoints = ruleset.local_endpoints().map(|address| Change::LocalEndpoint(*address));
                frontends.chain(endpoints).chain(self.entries.keys().copied()).collect()
            }
        };
        for change in changes {
            self.apply_change(change, ruleset, &mut applied);
        }
        self.version = Some(ruleset.version());
        self.history.push(applied);
        Ok(applied)
    }

    fn apply_change(&mut self, change: Change, ruleset: &Ruleset, applied: &mut SyncStats) {
        let desired = match change {
            Change::Frontend(key) => ruleset.frontend(&key).map(|frontend| Some(frontend.clone())),
            Change::LocalEndpoint(address) => ruleset.is_local_endpoint(&address).then_some(None),
        };
        let current = self.entries.get(&change);
        if current == desired.as_ref() {
            return;
        }
        applied.removed += usize::from(current.is_some());
        applied.added += usize::from(desired.is_some());
        match desired {
            Some(desired) => self.entries.insert(change, desired),
            None => self.entries.remove(&change),
        };
    }
}
