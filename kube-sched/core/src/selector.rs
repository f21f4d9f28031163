//! Node selectors and tolerations: the matching rules of `v1.NodeSelector`, `v1.LabelSelector` and `v1.Toleration`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

/// Whether `toleration` tolerates `taint`.
#[must_use]
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let toleration = kube_api_values::taint::Toleration {
        key: toleration.key.as_deref(),
        operator: toleration.operator.as_deref(),
        value: toleration.value.as_deref(),
        effect: toleration.effect.as_deref(),
    };
    let taint = kube_api_values::taint::Taint {
        key: &taint.key,
        value: taint.value.as_deref(),
        effect: &taint.effect,
    };
    toleration.tolerates(taint)
}

/// Whether one of `tolerations` tolerates `taint`.
#[must_use]
pub fn tolerated(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|toleration| tolerates(toleration, taint))
}

/// Whether a label value (or its absence) satisfies a node selector requirement.
#[must_use]
pub fn meets(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    kube_api_values::selector::meets(&requirement.operator, values, value)
}

/// Whether a node selector term matches a node; a term without requirements matches nothing.
#[must_use]
pub fn term_matches(term: &NodeSelectorTerm, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    (!expressions.is_empty() || !fields.is_empty())
        && expressions
            .iter()
            .all(|expression| meets(expression, labels.get(&expression.key).map(String::as_str)))
        && fields.iter().all(|field| field.key == "metadata.name" && meets(field, Some(name)))
}

/// Whether a label selector matches; `None` matches nothing and an empty selector everything.
#[must_use]
pub fn labels_match(selector: Option<&LabelSelector>, labels: Option<&BTreeMap<String, String>>) -> bool {
    let Some(selector) = selector else { return false };
    let value = |key: &str| labels.and_then(|labels| labels.get(key)).map(String::as_str);
    if !selector.match_labels.iter().flatten().all(|(key, expected)| value(key) == Some(expected)) {
        return false;
    }

    selector.match_expressions.iter().flatten().all(|expression| {
        // `Gt` and `Lt` are valid only in node selectors.
        let values = expression.values.as_deref().unwrap_or_default();
        matches!(expression.operator.as_str(), "In" | "NotIn" | "Exists" | "DoesNotExist")
            && kube_api_values::selector::meets(&expression.operator, values, value(&expression.key))
    })
}

/// Builds a `NodeSelector` that matches only the named node.
pub(crate) fn single_node_selector(node: &str) -> NodeSelector {
    let name = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_expressions: None, match_fields: Some(vec![name]) };
    NodeSelector { node_selector_terms: vec![term] }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taint(key: &str, value: &str, effect: &str) -> Taint {
        Taint { key: key.into(), value: Some(value.into()), effect: effect.into(), time_added: None }
    }

    #[test]
    fn toleration_matching_follows_api_semantics() {
        let table = [
            (serde_json::json!({"key": "k", "value": "v"}), true),
            (serde_json::json!({"key": "k", "value": "w"}), false),
            (serde_json::json!({"key": "k", "operator": "Exists"}), true),
            (serde_json::json!({"operator": "Exists"}), true),
            (serde_json::json!({"operator": "Equal", "value": "v"}), false),
            (serde_json::json!({"key": "k", "operator": "Exists", "effect": "NoExecute"}), false),
            (serde_json::json!({"key": "k", "operator": "Exists", "effect": "NoSchedule"}), true),
            (serde_json::json!({"key": "k", "operator": "Bogus"}), false),
        ];
        for (toleration, expected) in table {
            let parsed: Toleration = serde_json::from_value(toleration.clone()).unwrap();
            assert_eq!(tolerates(&parsed, &taint("k", "v", "NoSchedule")), expected, "{toleration}");
        }
    }

    #[test]
    fn node_selector_operators_match_values() {
        let table = [
            ("In", vec!["a", "b"], Some("a"), true),
            ("In", vec!["b"], Some("a"), false),
            ("In", vec!["b"], None, false),
            ("NotIn", vec!["a"], Some("a"), false),
            ("NotIn", vec!["a"], None, true),
            ("Exists", vec![], Some(""), true),
            ("Exists", vec![], None, false),
            ("DoesNotExist", vec![], None, true),
            ("Gt", vec!["3"], Some("4"), true),
            ("Gt", vec!["3"], Some("3"), false),
            ("Gt", vec!["3"], Some("x"), false),
            ("Lt", vec!["3"], Some("2"), true),
            ("Lt", vec!["3"], None, false),
            ("Bogus", vec![], Some("a"), false),
        ];
        for (operator, values, value, expected) in table {
            let values = Some(values.into_iter().map(str::to_owned).collect());
            let requirement = NodeSelectorRequirement { key: "k".into(), operator: operator.into(), values };
            assert_eq!(meets(&requirement, value), expected, "{operator} {value:?}");
        }
    }
}
