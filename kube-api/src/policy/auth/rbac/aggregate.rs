//! ClusterRole aggregation: computes the rules of `admin`, `edit`, `view` and any other role with an
//! `aggregationRule`.

use std::collections::HashSet;

use kube_api_schema::object::meta;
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
    let mut roles = decode_roles(roles);
    // A fixed order of the roles gives a fixed order of rules, so an unchanged role needs no update.
    roles.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));

    let aggregations: Vec<Aggregation> =
        (0..roles.len()).filter_map(|index| Aggregation::new(&roles, index)).collect();

    // Each pass resolves at least one more level of nested aggregation.
    let mut changed = HashSet::new();
    for _ in 0..=aggregations.len() {
        let mut is_settled = true;
        for aggregation in &aggregations {
            let rules = aggregation.rules(&roles);
            let role = &mut roles[aggregation.target];
            if role.rules != rules {
                role.rules = rules;
                changed.insert(aggregation.target);
                is_settled = false;
            }
        }
        if is_settled {
            break;
        }
    }

    roles
        .into_iter()
        .enumerate()
        .filter(|(index, _)| changed.contains(index))
        .map(|(_, role)| AggregatedRoleUpdate { name: role.metadata.name, rules: role.rules })
        .collect()
}

/// Decodes ClusterRoles. An undecodable one is left out, so that it does not block the aggregation of all others.
fn decode_roles<'o>(roles: impl Iterator<Item = &'o Value>) -> Vec<ClusterRoleFields> {
    let mut decoded = Vec::new();
    for role in roles {
        match ClusterRoleFields::deserialize(role) {
            Ok(fields) => decoded.push(fields),
            Err(error) => {
                let name = meta(role, "name");
                tracing::debug!(name, %error, "leaving an undecodable ClusterRole out of aggregation");
            }
        }
    }
    decoded
}

/// An aggregated role and the roles that it selects, as indices into the list of all roles.
struct Aggregation {
    target: usize,
    sources: Vec<usize>,
}

impl Aggregation {
    /// Returns `None` if the role at `target` has no `aggregationRule` or an invalid selector.
    fn new(roles: &[ClusterRoleFields], target: usize) -> Option<Self> {
        let rule = roles[target].aggregation_rule.as_ref()?;

        let mut sources = Vec::new();
        for selector in &rule.cluster_role_selectors {
            let selector = match LabelSelector::from_object(selector) {
                Ok(selector) => selector,
                Err(error) => {
                    let name = roles[target].metadata.name.as_str();
                    tracing::debug!(name, %error, "not aggregating a ClusterRole with an invalid selector");
                    return None;
                }
            };
            for (index, role) in roles.iter().enumerate() {
                let labels = role.metadata.labels.as_ref();
                if index != target && selector.matches(|key| labels?.get(key)?.as_str()) {
                    sources.push(index);
                }
            }
        }
        Some(Self { target, sources })
    }

    /// Returns the current rules of the selected roles, without duplicates.
    fn rules(&self, roles: &[ClusterRoleFields]) -> Vec<PolicyRule> {
        let mut seen = HashSet::new();
        let mut rules = Vec::new();
        for &source in &self.sources {
            for rule in &roles[source].rules {
                if seen.insert(rule) {
                    rules.push(rule.clone());
                }
            }
        }
        rules
    }
}
