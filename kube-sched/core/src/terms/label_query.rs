//! A label selector that can be compared, hashed and matched quickly.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

/// An object's labels.
type LabelMap = BTreeMap<String, String>;

/// A requirement on one label.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum LabelRequirement {
    In(Arc<str>, Vec<Arc<str>>),
    NotIn(Arc<str>, Vec<Arc<str>>),
    Exists(Arc<str>),
    Absent(Arc<str>),
}

impl LabelRequirement {
    fn parse(requirement: &LabelSelectorRequirement) -> Option<Self> {
        let key = requirement.key.as_str().into();
        let mut values: Vec<Arc<str>> =
            requirement.values.iter().flatten().map(|value| value.as_str().into()).collect();
        values.sort_unstable();
        values.dedup();

        match requirement.operator.as_str() {
            "In" => Some(Self::In(key, values)),
            "NotIn" => Some(Self::NotIn(key, values)),
            "Exists" => Some(Self::Exists(key)),
            "DoesNotExist" => Some(Self::Absent(key)),
            _ => None,
        }
    }

    fn matches(&self, labels: Option<&LabelMap>) -> bool {
        let (Self::In(key, _) | Self::NotIn(key, _) | Self::Exists(key) | Self::Absent(key)) = self;
        let value = labels.and_then(|labels| labels.get(&**key));
        match (self, value) {
            (Self::In(_, values), Some(value)) => values.iter().any(|other| **other == **value),
            (Self::NotIn(_, values), Some(value)) => values.iter().all(|other| **other != **value),
            (Self::Exists(_), Some(_)) | (Self::NotIn(..) | Self::Absent(_), None) => true,
            (Self::Absent(_), Some(_)) | (Self::In(..) | Self::Exists(_), None) => false,
        }
    }
}

/// The field of a term or constraint that a list of label keys comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LabelKeysMode {
    /// `matchLabelKeys`: other pods must have the pod's own values.
    Match,
    /// `mismatchLabelKeys`: other pods must not have the pod's own values.
    Mismatch,
}

/// A normalized label selector: the same requirements compare equal in any order. The empty one matches everything.
#[doc(alias = "LabelSelector")]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct LabelQuery(Vec<LabelRequirement>);

impl LabelQuery {
    /// Parses a selector; `None` for one that is absent or has an unknown operator, which matches nothing.
    #[must_use]
    pub(crate) fn parse(selector: Option<&LabelSelector>) -> Option<Self> {
        let selector = selector?;
        let mut query = Self::default();
        for (key, value) in selector.match_labels.iter().flatten() {
            query.0.push(LabelRequirement::In(key.as_str().into(), vec![value.as_str().into()]));
        }
        for expression in selector.match_expressions.iter().flatten() {
            query.0.push(LabelRequirement::parse(expression)?);
        }
        query.normalize();
        Some(query)
    }

    fn normalize(&mut self) {
        self.0.sort_unstable();
        self.0.dedup();
    }

    /// Returns the conjunction of two selectors.
    pub(crate) fn and(mut self, other: &Self) -> Self {
        self.0.extend(other.0.iter().cloned());
        self.normalize();
        self
    }

    /// Adds a requirement for each of `keys` that is among the pod's own `labels`.
    ///
    /// The API server also merges these requirements into the selectors of new pods. A key that the selector
    /// already has is skipped, so a pod that was relabeled keeps the value it was created with.
    pub(crate) fn with_keys(
        mut self,
        keys: &[String],
        labels: Option<&LabelMap>,
        mode: LabelKeysMode,
    ) -> Self {
        for key in keys {
            let Some(value) = labels.and_then(|labels| labels.get(key)) else { continue };
            let has_key = self.0.iter().any(|requirement| match (mode, requirement) {
                (LabelKeysMode::Match, LabelRequirement::In(other, _))
                | (LabelKeysMode::Mismatch, LabelRequirement::NotIn(other, _)) => **other == **key,
                _ => false,
            });
            if has_key {
                continue;
            }

            let key = key.as_str().into();
            let values = vec![value.as_str().into()];
            self.0.push(match mode {
                LabelKeysMode::Match => LabelRequirement::In(key, values),
                LabelKeysMode::Mismatch => LabelRequirement::NotIn(key, values),
            });
        }
        self.normalize();
        self
    }

    /// Whether the labels satisfy every requirement.
    #[must_use]
    pub(crate) fn matches(&self, labels: Option<&LabelMap>) -> bool {
        self.0.iter().all(|requirement| requirement.matches(labels))
    }

    /// Whether the selector has no requirements, and so matches everything.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the key-value pairs that every matching object must have.
    pub(crate) fn required_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|requirement| match requirement {
            LabelRequirement::In(key, values) => match values.as_slice() {
                [value] => Some((&**key, &**value)),
                _ => None,
            },
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn query(selector: Value) -> Option<LabelQuery> {
        let selector: LabelSelector = from_value(selector).unwrap();
        LabelQuery::parse(Some(&selector))
    }

    fn labels(labels: Value) -> LabelMap {
        from_value(labels).unwrap()
    }

    #[test]
    fn label_selector_normalizes_and_matches() {
        let one = query(json!({"matchLabels": {"a": "1", "b": "2"}})).unwrap();
        let other = json!({"matchExpressions": [{"key": "b", "operator": "In", "values": ["2"]}, {"key": "a", "operator": "In", "values": ["1", "1"]}]});
        assert_eq!(Some(&one), query(other).as_ref());
        assert_eq!(one.required_labels().next(), Some(("a", "1")));
        assert!(one.matches(Some(&labels(json!({"a": "1", "b": "2", "c": "3"})))));
        assert!(!one.matches(Some(&labels(json!({"a": "1"})))));
        assert!(!one.matches(None));
        assert_eq!(LabelQuery::parse(None), None);
        assert_eq!(query(json!({"matchExpressions": [{"key": "a", "operator": "Bogus"}]})), None);
        assert!(query(json!({})).unwrap().matches(None));
    }

    #[test]
    fn match_label_keys_are_merged_only_once() {
        let own = labels(json!({"rev": "7", "app": "web"}));
        let keys = ["rev".to_owned(), "absent".to_owned()];
        let base = query(json!({"matchLabels": {"app": "web"}})).unwrap();
        let same = base.clone().with_keys(&keys, Some(&own), LabelKeysMode::Match);
        assert_eq!(Some(&same), query(json!({"matchLabels": {"app": "web", "rev": "7"}})).as_ref());
        let relabelled = labels(json!({"rev": "8", "app": "web"}));
        assert_eq!(same.clone().with_keys(&keys, Some(&relabelled), LabelKeysMode::Match), same);
        let other = base.with_keys(&keys, Some(&own), LabelKeysMode::Mismatch);
        assert!(other.matches(Some(&relabelled)) && !other.matches(Some(&own)));
    }
}
