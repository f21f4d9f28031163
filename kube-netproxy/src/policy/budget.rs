//! Bounds the compiled rules of each namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::limits::memory_share;

/// The number of addresses in a group that cost as much as one rule.
const MEMBERS_PER_RULE: usize = 16;

/// Allows one rule for each 64 KiB of the machine's memory, within fixed bounds.
pub(super) fn default_namespace_rules() -> usize {
    memory_share(64 << 10).clamp(4096, 65_536)
}

/// The groups of one compilation, and the rules that the current namespace has left.
#[derive(Debug, Default)]
pub(super) struct RuleBudget {
    pub(super) groups: BTreeMap<Arc<str>, BTreeSet<IpAddr>>,
    pub(super) remaining: usize,
    /// The cost of the groups that were added since the last [`spend`](Self::spend).
    unpaid: usize,
    /// The groups that the current [`transaction`](Self::transaction) has added.
    added: Vec<Arc<str>>,
}

impl RuleBudget {
    /// Runs `expand`. If that returns `None`, takes back what it has spent and the groups that it has added.
    pub(super) fn transaction<T>(&mut self, expand: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let before = self.remaining;
        let expanded = expand(self);

        let added = std::mem::take(&mut self.added);
        if expanded.is_none() {
            self.remaining = before;
            for group in added {
                self.groups.remove(&group);
            }
        }
        expanded
    }

    /// Adds a group unless it exists.
    pub(super) fn add_group(&mut self, name: &Arc<str>, members: impl FnOnce() -> BTreeSet<IpAddr>) {
        if !self.groups.contains_key(name) {
            let members = members();
            self.unpaid += members.len() / MEMBERS_PER_RULE;
            self.groups.insert(name.clone(), members);
            self.added.push(name.clone());
        }
    }

    /// Pays for `rules` and the new groups if they fit, and returns whether they do.
    pub(super) fn spend(&mut self, rules: usize) -> bool {
        let cost = rules.saturating_add(std::mem::take(&mut self.unpaid));
        let Some(rest) = self.remaining.checked_sub(cost) else { return false };
        self.remaining = rest;
        true
    }
}
