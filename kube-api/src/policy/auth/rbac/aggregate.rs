//! Cluster roles that are the sum of others: `admin`, `edit`, `view`, and whatever else has an `aggregationRule`.

use std::collections::HashSet;

use kube_api_schema::selector::LabelSelector;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::PolicyRule;
use super::rule::list;

/// An aggregated role whose rules are not the sum of its parts'.
#[derive(Debug, PartialEq)]
pub(crate) struct Due {
    pub(crate) name: String,
    pub(crate) rules: Vec<PolicyRule>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Role {
    metadata: Metadata,
    #[serde(default, deserialize_with = "list")]
    rules: Vec<PolicyRule>,
    aggregation_rule: Option<AggregationRule>,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    name: String,
    labels: Option<Map<String, Value>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AggregationRule {
    #[serde(default, deserialize_with = "list")]
    cluster_role_selectors: Vec<Value>,
}

/// The aggregated roles whose rules have to change. One may be a part of another.
pub(crate) fn due<'o>(roles: impl Iterator<Item = &'o Value>) -> Vec<Due> {
    let mut roles: Vec<Role> = roles.filter_map(|role| Role::deserialize(role).ok()).collect();
    roles.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let sums: Vec<(usize, Vec<usize>)> =
        (0..roles.len()).filter_map(|at| Some((at, parts(&roles, at)?))).collect();
    let mut changed = HashSet::new();
    // Each round settles at least one more of those that are made of each other.
    for _ in 0..=sums.len() {
        let before = changed.len();
        let mut is_settled = true;
        for (at, parts) in &sums {
            let sum = sum(&roles, parts);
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
    let due = roles.into_iter().enumerate().filter(|(at, _)| changed.contains(at));
    due.map(|(_, role)| Due { name: role.metadata.name, rules: role.rules }).collect()
}

/// The places of the roles that an aggregated one is made of; `None` for one that is not, or whose selectors make no sense.
fn parts(roles: &[Role], at: usize) -> Option<Vec<usize>> {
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

fn sum(roles: &[Role], parts: &[usize]) -> Vec<PolicyRule> {
    let mut known = HashSet::new();
    let rules = parts.iter().filter_map(|part| roles.get(*part)).flat_map(|role| &role.rules);
    rules.filter(|rule| known.insert(*rule)).cloned().collect()
}
