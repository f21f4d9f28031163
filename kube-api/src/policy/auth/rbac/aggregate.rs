//! ClusterRole aggregation: computes the rules of `admin`, `edit`, `view` and any other role with an
//! `aggregationRule`.

use std::collections::HashSet;

use kube_api_values::selector::LabelSelector;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::PolicyRule;
use super::rule::list;

/// The new rules for an aggregated ClusterRole whose stored rules are out of date.
#[derive(Debug, PartialEq)]
pub(crate) struct AggregatedRoleUpdate {
    pub(crate) name: String,
    pub(crate) rules: Vec<PolicyRule>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterRoleFields {
    metadata: ClusterRoleMeta,
    #[serde(default, deserialize_with = "list")]
    rules: Vec<PolicyRule>,
    aggregation_rule: Option<AggregationRule>,
}

#[derive(Debug, Deserialize)]
struct ClusterRoleMeta {
    name: String,
    labels: Option<Map<String, Value>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AggregationRule {
    #[serde(default, deserialize_with = "list")]
    cluster_role_selectors: Vec<Value>,
}

/// Returns the aggregated ClusterRoles whose rules need an update. Aggregated roles may select each other.
pub(crate) fn pending_aggregations<'o>(roles: impl Iterator<Item = &'o Value>) -> Vec<AggregatedRoleUpdate> {
    let mut roles: Vec<ClusterRoleFields> =
        roles.filter_map(|role| ClusterRoleFields::deserialize(role).ok()).collect();
    roles.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let aggregated: Vec<(usize, Vec<usize>)> =
        (0..roles.len()).filter_map(|at| Some((at, selected_roles(&roles, at)?))).collect();
    let mut changed = HashSet::new();
    // Each pass resolves at least one more level of nested aggregation.
    for _ in 0..=aggregated.len() {
        let before = changed.len();
        let mut is_settled = true;
        for (at, parts) in &aggregated {
            let sum = union_of_rules(&roles, parts);
            if let Some(role) = roles.get_mut(*at).filter(|role| role.rules != sum) {
                role.rules = sum;
                changed.insert(*at);
                is_settled = false;
            }
        }
        if is_settled && before == changed.len() {
            break;
        }
    }
    let updated = roles.into_iter().enumerate().filter(|(at, _)| changed.contains(at));
    updated.map(|(_, role)| AggregatedRoleUpdate { name: role.metadata.name, rules: role.rules }).collect()
}

/// Returns the indices of the roles that an aggregated role selects, or `None` if it has no `aggregationRule`
/// or an invalid selector.
fn selected_roles(roles: &[ClusterRoleFields], at: usize) -> Option<Vec<usize>> {
    let rule = roles.get(at)?.aggregation_rule.as_ref()?;
    let selectors = rule.cluster_role_selectors.iter().map(LabelSelector::from_object);
    let selectors: Vec<LabelSelector> = selectors.collect::<Result<_, _>>().ok()?;
    let selected = |selector: LabelSelector| {
        let matching = roles.iter().enumerate().filter(move |(_, role)| {
            let labels = role.metadata.labels.as_ref();
            selector.matches(|key| labels?.get(key)?.as_str())
        });
        matching.map(|(part, _)| part).filter(move |part| *part != at)
    };
    Some(selectors.into_iter().flat_map(selected).collect())
}

fn union_of_rules(roles: &[ClusterRoleFields], parts: &[usize]) -> Vec<PolicyRule> {
    let mut seen = HashSet::new();
    let rules = parts.iter().filter_map(|part| roles.get(*part)).flat_map(|role| &role.rules);
    rules.filter(|rule| seen.insert(*rule)).cloned().collect()
}
