//! Aggregated ClusterRoles.
//!
//! The API server of `kube-api` aggregates roles itself, since controllers need their permissions before any controller
//! runs, and since it may run without controllers. Upstream's API server does not, and needs this controller. If both
//! run they agree and make no duplicate writes.

use crate::error::Result;
use crate::objects::label_index::selector_matches;
use crate::runner::{Action, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use kube::core::{Selector, SelectorExt};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The name and only key of the index of ClusterRoles that have an `aggregationRule`.
const AGGREGATED: &str = "aggregated";

/// The controller `clusterrole-aggregation-controller`: a ClusterRole with an `aggregationRule` gets the rules of all
/// ClusterRoles that it selects.
#[derive(Debug)]
pub(crate) struct ClusterRoleAggregationController {
    roles: Informer<ClusterRole>,
}

impl ClusterRoleAggregationController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let roles: Informer<ClusterRole> = informers.get();
        roles.index(AGGREGATED, |role| match role.aggregation_rule {
            Some(_) => vec![AGGREGATED.to_owned()],
            None => Vec::new(),
        });
        Self { roles }
    }
}

/// Normalizes a rule by replacing empty lists with `None`, which means the same.
fn normalize_rule(rule: &PolicyRule) -> PolicyRule {
    PolicyRule {
        api_groups: non_empty(rule.api_groups.as_deref()),
        non_resource_urls: non_empty(rule.non_resource_urls.as_deref()),
        resource_names: non_empty(rule.resource_names.as_deref()),
        resources: non_empty(rule.resources.as_deref()),
        verbs: rule.verbs.clone(),
    }
}

fn non_empty(list: Option<&[String]>) -> Option<Vec<String>> {
    list.filter(|list| !list.is_empty()).map(<[String]>::to_vec)
}

/// A [`PolicyRule`] that can be hashed, and in which an absent list equals an empty one.
#[derive(PartialEq, Eq, Hash)]
struct RuleKey {
    api_groups: Vec<String>,
    non_resource_urls: Vec<String>,
    resource_names: Vec<String>,
    resources: Vec<String>,
    verbs: Vec<String>,
}

fn rule_keys(rules: &[PolicyRule]) -> HashSet<RuleKey> {
    rules.iter().map(rule_key).collect()
}

fn rule_key(rule: &PolicyRule) -> RuleKey {
    let PolicyRule { api_groups, non_resource_urls, resource_names, resources, verbs } = rule.clone();
    RuleKey {
        api_groups: api_groups.unwrap_or_default(),
        non_resource_urls: non_resource_urls.unwrap_or_default(),
        resource_names: resource_names.unwrap_or_default(),
        resources: resources.unwrap_or_default(),
        verbs,
    }
}

/// Whether a change of `other` can affect the rules of the aggregated `role`.
fn is_affected_by(role: &ClusterRole, other: &ClusterRole) -> bool {
    let mut selectors =
        role.aggregation_rule.iter().flat_map(|rule| rule.cluster_role_selectors.iter().flatten());
    role.metadata.name == other.metadata.name
        || selectors.any(|selector| selector_matches(selector, other.metadata.labels.as_ref()))
}

/// Returns the aggregated rules of a ClusterRole, or `None` if it has no `aggregationRule`.
fn aggregated_rules(role: &ClusterRole, all: &[Arc<ClusterRole>]) -> Option<Vec<PolicyRule>> {
    let selectors = role.aggregation_rule.as_ref()?.cluster_role_selectors.as_deref().unwrap_or_default();
    let mut rules = Vec::new();
    let mut seen = HashSet::new();
    let no_labels = BTreeMap::new();

    // An empty selector matches every ClusterRole, and an invalid one matches none.
    for selector in selectors.iter().filter_map(|selector| Selector::try_from(selector.clone()).ok()) {
        for other in all {
            let labels = other.metadata.labels.as_ref().unwrap_or(&no_labels);
            if other.metadata.name == role.metadata.name || !selector.matches(labels) {
                continue;
            }

            for rule in other.rules.iter().flatten().map(normalize_rule) {
                if seen.insert(rule_key(&rule)) {
                    rules.push(rule);
                }
            }
        }
    }
    Some(rules)
}

impl Reconcile for ClusterRoleAggregationController {
    /// A ClusterRole and its aggregated rules.
    type View = (Arc<ClusterRole>, Vec<PolicyRule>);

    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        let roles = self.roles.clone();
        wiring.watch::<ClusterRole>(move |change| {
            let all = roles.by_index(AGGREGATED, AGGREGATED);
            let aggregated =
                all.iter().filter(|role| change.versions().any(|other| is_affected_by(role, other)));
            aggregated.map(|role| Key::of(role.as_ref())).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(role) = self.roles.get(key) else { return Ok(None) };
        let rules = aggregated_rules(&role, &self.roles.list());
        Ok(rules.map(|rules| (role, rules)))
    }

    fn plan(&self, (role, rules): &Self::View, _: Timestamp) -> Plan {
        // Compare normalized rules in any order: the API server may also aggregate roles, and the two writers
        // must not overwrite each other in a loop.
        let current = role.rules.as_deref().unwrap_or_default();
        if current.len() == rules.len() && rule_keys(current) == rule_keys(rules) {
            return Plan::nothing();
        }

        let updated = ClusterRole { rules: Some(rules.clone()), ..role.as_ref().clone() };
        Plan::of(vec![Action::Update(updated.into())])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn clusterrole_aggregation_merges_and_deduplicates_selected_rules() {
        let role = |name: &str, labels: Value, resources: &[&str]| {
            let rules: Vec<Value> =
                resources.iter().map(|resource| json!({"verbs": ["get"], "resources": [resource]})).collect();
            let role = json!({"metadata": {"name": name, "labels": labels}, "rules": rules});
            Arc::new(serde_json::from_value::<ClusterRole>(role).unwrap())
        };
        let view = json!({"view": "true"});
        let mut aggregate = role("whole", view.clone(), &["own"]).as_ref().clone();
        let selector = json!({"clusterRoleSelectors": [{"matchLabels": view}]});
        aggregate.aggregation_rule = Some(serde_json::from_value(selector).unwrap());
        let all = [
            role("a", view.clone(), &["pods", "nodes"]),
            role("b", view, &["pods"]),
            role("c", json!({}), &["x"]),
        ];
        let found = aggregated_rules(&aggregate, &all).unwrap();
        let found: Vec<_> = found.iter().flat_map(|rule| rule.resources.clone().unwrap()).collect();
        assert_eq!(found, ["pods", "nodes"]);
        assert_eq!(aggregated_rules(&all[0], &all), None);
        aggregate.aggregation_rule =
            Some(serde_json::from_value(json!({"clusterRoleSelectors": [{}]})).unwrap());
        assert_eq!(aggregated_rules(&aggregate, &all).unwrap().len(), 3, "an empty selector selects all");
    }

    #[test]
    fn clusterrole_aggregation_treats_empty_and_absent_lists_as_equal() {
        let role = |name: &str, rule: Value| {
            let role = json!({"metadata": {"name": name}, "rules": [rule]});
            Arc::new(serde_json::from_value::<ClusterRole>(role).unwrap())
        };
        let short = json!({"verbs": ["get"], "resources": ["pods"]});
        let long = json!({"verbs": ["get"], "resources": ["pods"], "resourceNames": []});
        let mut aggregate = role("whole", long.clone()).as_ref().clone();
        aggregate.aggregation_rule =
            Some(serde_json::from_value(json!({"clusterRoleSelectors": [{}]})).unwrap());
        let found = aggregated_rules(&aggregate, &[role("a", short), role("b", long)]).unwrap();
        let controller = ClusterRoleAggregationController { roles: Informer::default() };
        assert_eq!(found.len(), 1);
        assert_eq!(controller.plan(&(Arc::new(aggregate), found), Timestamp::UNIX_EPOCH), Plan::nothing());
    }
}
