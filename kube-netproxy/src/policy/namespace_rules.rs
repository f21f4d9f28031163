//! Admits the policies of one namespace on a node, smallest first.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use super::budget::RuleBudget;
use super::compile::RulesKey;
use super::pod_info::PodInfo;
use super::policies::{Policies, PolicyDirection};
use super::rule::ParsedRule;
use crate::ruleset::{AllowRule, PolicyRules};

/// The isolated pods of one namespace, and the policies that select them.
#[derive(Default)]
pub(super) struct NamespaceRules<'p> {
    chains: Vec<Chain<'p>>,
    /// The index of each chain.
    indexes: HashMap<RulesKey<'p>, usize>,
    /// The chains that each policy belongs in, by its name.
    uses: BTreeMap<&'p Arc<str>, Vec<PolicyUse<'p>>>,
}

/// The rules for one direction of the pods that have the same [`RulesKey`].
struct Chain<'p> {
    /// The first of the pods.
    pod: &'p PodInfo,
    direction: PolicyDirection,
    addresses: Vec<IpAddr>,
    allowances: BTreeSet<AllowRule>,
}

struct PolicyUse<'p> {
    chain: usize,
    rules: &'p [ParsedRule],
}

impl<'p> NamespaceRules<'p> {
    pub(super) fn add_pod(&mut self, policies: &'p Policies, name: &str, pod: &'p PodInfo) {
        for direction in [PolicyDirection::Ingress, PolicyDirection::Egress] {
            let selecting = policies.selecting_policies(pod, direction);
            if selecting.is_empty() {
                continue;
            }

            let next = self.chains.len();
            let chain = *self.indexes.entry(RulesKey::new(pod, direction, &selecting)).or_insert(next);
            if chain == next {
                self.chains.push(Chain {
                    pod,
                    direction,
                    addresses: Vec::new(),
                    allowances: BTreeSet::new(),
                });
                for (policy, rules) in selecting {
                    self.uses.entry(&policy.name).or_default().push(PolicyUse { chain, rules });
                }
            }
            self.chains[chain].addresses.extend(policies.addresses_of(name, pod));
        }
    }

    /// Fills the chains with the policies that fit into the budget, and returns the names of the others. A policy is
    /// admitted for all of its pods or for none.
    pub(super) fn admit_policies(&mut self, policies: &Policies, budget: &mut RuleBudget) -> Vec<Arc<str>> {
        // The size for one pod decides. By the total, a small policy that all pods depend on would be the first to go.
        let mut candidates: Vec<_> = std::mem::take(&mut self.uses).into_iter().collect();
        candidates.sort_by_cached_key(|(_, uses)| uses.iter().map(PolicyUse::size).max());

        // Expansions that are rolled back take time but none of the budget, so they have a limit of their own.
        let mut free_for_failures = budget.remaining;
        let mut refused = Vec::new();
        for (name, uses) in candidates {
            let size = uses.iter().map(PolicyUse::size).fold(0, usize::saturating_add);
            if size > budget.remaining.min(free_for_failures) {
                refused.push(name.clone());
            } else if !self.try_admit(policies, name, &uses, budget) {
                free_for_failures -= size;
                refused.push(name.clone());
            }
        }
        refused
    }

    pub(super) fn add_to(self, rules: &mut PolicyRules) {
        for Chain { direction, addresses, allowances, .. } in self.chains {
            let pods = match direction {
                PolicyDirection::Ingress => &mut rules.ingress,
                PolicyDirection::Egress => &mut rules.egress,
            };
            let allowances: Arc<[AllowRule]> = allowances.into_iter().collect();
            pods.extend(addresses.into_iter().map(|ip| (ip, allowances.clone())));
        }
    }

    /// Adds a policy to all of its chains, unless it exceeds the budget together with its groups.
    fn try_admit(
        &mut self,
        policies: &Policies,
        name: &Arc<str>,
        uses: &[PolicyUse<'_>],
        budget: &mut RuleBudget,
    ) -> bool {
        let expanded = budget.transaction(|budget| {
            let mut expanded = Vec::new();
            for used in uses {
                let chain = &self.chains[used.chain];
                expanded.push(policies.expand_rules(used.rules, chain.pod, chain.direction, budget)?);
            }
            Some(expanded)
        });
        let Some(expanded) = expanded else { return false };

        for (used, pairs) in uses.iter().zip(expanded) {
            for (peers, ports) in pairs {
                self.chains[used.chain].allowances.insert(AllowRule { policy: name.clone(), peers, ports });
            }
        }
        true
    }
}

impl PolicyUse<'_> {
    fn size(&self) -> usize {
        self.rules.iter().map(ParsedRule::size).fold(0, usize::saturating_add)
    }
}
