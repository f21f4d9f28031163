//! Bounds the compiled rules of each namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::limits::memory_share;

/// The number of addresses in a group that cost as much as one rule.
const MEMBERS_PER_RULE: usize = 16;

pub(super) fn default_namespace_rules() -> usize {
    memory_share(64 << 10).clamp(4096, 65_536)
}

/// The groups of one compilation, and the rules that the current namespace has left.
#[derive(Debug, Default)]
pub(super) struct RuleBudget {
    pub(super) groups: BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    /// The policies that isolate at least one pod without allowing anything, because their rules did not fit.
    pub(super) oversized: BTreeSet<Arc<str>>,
    pub(super) remaining: usize,
    /// The cost of the groups that were added since the last [`spend`](Self::spend).
    unpaid: usize,
}

impl RuleBudget {
    /// Adds a group unless it exists.
    pub(super) fn add_group(&mut self, name: &Arc<str>, members: impl FnOnce() -> BTreeSet<IpAddr>) {
        if !self.groups.contains_key(name) {
            let members = members();
            self.unpaid += members.len() / MEMBERS_PER_RULE;
            self.groups.insert(name.clone(), members);
        }
    }

    /// Pays for `rules` and the new groups. Returns whether they fit.
    pub(super) fn spend(&mut self, rules: usize) -> bool {
        let cost = rules.saturating_add(std::mem::take(&mut self.unpaid));
        let fits = cost <= self.remaining;
        self.remaining = self.remaining.saturating_sub(cost);
        fits
    }
}
