//! An in-memory dataplane for tests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use parking_lot::Mutex;

use crate::dataplane::PolicyDataplane;
use crate::ruleset::{Change, PolicyRules};
use crate::{
    Dataplane, Error, Frontend, FrontendKey, Result, Ruleset, SourceRangeFilter, SyncStats, Version,
};

/// An in-memory dataplane that records the rules of Services and NetworkPolicies, and affects no traffic.
#[derive(Debug, Default)]
pub struct FakeDataplane {
    state: Mutex<FakeDataplaneState>,
}

#[derive(Debug, Default)]
struct FakeDataplaneState {
    version: Option<Version>,
    entries: BTreeMap<Change, Entry>,
    service_cidrs: Vec<IpNet>,
    policy_rules: PolicyRules,
    history: Vec<SyncStats>,
    failures: usize,
}

#[derive(Debug, PartialEq)]
enum Entry {
    Frontend(Arc<Frontend>, Option<SourceRangeFilter>),
    LocalEndpoint,
}

impl FakeDataplane {
    /// Returns the currently applied frontends.
    #[must_use]
    pub fn frontends(&self) -> BTreeMap<FrontendKey, Arc<Frontend>> {
        let state = self.state.lock();
        let frontends = state.entries.iter().filter_map(|entry| match entry {
            (Change::Frontend(key), Entry::Frontend(frontend, _)) => Some((*key, frontend.clone())),
            _ => None,
        });
        frontends.collect()
    }

    /// Returns the addresses of endpoints on this node.
    #[must_use]
    pub fn local_endpoints(&self) -> Vec<IpAddr> {
        self.state.lock().entries.keys().copied().filter_map(Change::local_endpoint).collect()
    }

    /// Returns the currently applied Service CIDRs.
    #[must_use]
    pub fn service_cidrs(&self) -> Vec<IpNet> {
        self.state.lock().service_cidrs.clone()
    }

    /// Returns the currently applied rules of NetworkPolicies.
    #[must_use]
    pub fn policy_rules(&self) -> PolicyRules {
        self.state.lock().policy_rules.clone()
    }

    /// Returns the statistics of every sync of Services so far.
    #[must_use]
    pub fn history(&self) -> Vec<SyncStats> {
        self.state.lock().history.clone()
    }

    /// Makes the next `count` syncs of Services fail.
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

    fn policies(self: Arc<Self>) -> Option<Arc<dyn PolicyDataplane>> {
        Some(self)
    }
}

#[async_trait]
impl PolicyDataplane for FakeDataplane {
    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        let old = std::mem::replace(&mut self.state.lock().policy_rules, rules.clone());
        if old == *rules {
            return Ok(SyncStats::default());
        }
        let count = |rules: &PolicyRules| rules.ingress.len() + rules.egress.len();
        Ok(SyncStats { rebuilt: true, added: count(rules), removed: count(&old) })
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
            Some(changes) => changes,
            // A full sync compares everything that is desired or applied.
            None => {
                let frontends = ruleset.frontends().map(|(key, _)| Change::Frontend(*key));
                let endpoints = ruleset.local_endpoints().map(|address| Change::LocalEndpoint(*address));
                frontends.chain(endpoints).chain(self.entries.keys().copied()).collect()
            }
        };
        for change in changes {
            self.apply_change(change, ruleset, &mut applied);
        }
        self.service_cidrs = ruleset.service_cidrs().to_vec();
        self.version = Some(ruleset.version());
        self.history.push(applied);
        Ok(applied)
    }

    fn apply_change(&mut self, change: Change, ruleset: &Ruleset, applied: &mut SyncStats) {
        let desired = match change {
            Change::Frontend(key) => {
                let filter = ruleset.source_range_filter(&key).cloned();
                ruleset.frontend(&key).map(|frontend| Entry::Frontend(frontend.clone(), filter))
            }
            Change::LocalEndpoint(address) if ruleset.is_local_endpoint(&address) => {
                Some(Entry::LocalEndpoint)
            }
            Change::LocalEndpoint(_) => None,
        };
        let current = self.entries.get(&change);
        if current == desired.as_ref() {
            return;
        }

        if self.entries.remove(&change).is_some() {
            applied.removed += 1;
        }
        if let Some(desired) = desired {
            self.entries.insert(change, desired);
            applied.added += 1;
        }
    }
}
