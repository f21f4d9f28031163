//! Informer indexes that match objects and label selectors without visiting a whole namespace.
//!
//! Lookups return candidates. Only `matchLabels` are indexed, so the caller still evaluates each selector
//! with [`selector_matches`].

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::ObjectMeta;
use kube_ctrl_informer::{Cached, Informer};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type Labels = BTreeMap<String, String>;

const BY_LABEL: &str = "label";
/// The name of the index whose keys come from [`selector_keys`].
pub(crate) const BY_SELECTOR: &str = "selector";
/// Selectors are grouped by their number of labels, up to this number.
const MAX_GROUP: usize = 3;

/// Returns one index key for each label, each beginning with `scope`.
pub(crate) fn label_keys<'a>(scope: &'a str, labels: Option<&'a Labels>) -> impl Iterator<Item = String> {
    labels.into_iter().flatten().map(move |(key, value)| [scope, " ", key, "=", value].concat())
}

fn namespace(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

/// Registers the index that [`with_labels`] needs.
pub(crate) fn index_labels<K: Cached>(objects: &Informer<K>) {
    objects.index(BY_LABEL, |object| {
        label_keys(namespace(object.meta()), object.meta().labels.as_ref()).collect()
    });
}

/// Returns the objects in a namespace that may have all of these labels, sorted by name.
pub(crate) fn with_labels<K: Cached>(
    objects: &Informer<K>,
    namespace: &str,
    labels: Option<&Labels>,
) -> Vec<Arc<K>> {
    let keys: Vec<_> = label_keys(namespace, labels).collect();
    if keys.is_empty() { objects.in_namespace(namespace) } else { objects.by_rarest(BY_LABEL, &keys) }
}

fn group_scope(namespace: &str, group: usize) -> String {
    format!("{namespace}/{group}")
}

/// Returns the [`BY_SELECTOR`] keys of an object whose selector requires these labels.
pub(crate) fn selector_keys(owner: &ObjectMeta, labels: Option<&Labels>) -> Vec<String> {
    match labels.map_or(0, Labels::len).min(MAX_GROUP) {
        0 => vec![namespace(owner).to_owned()],
        group => label_keys(&group_scope(namespace(owner), group), labels).collect(),
    }
}

/// Returns the objects whose selector may match `target`, sorted by name.
pub(crate) fn selecting<K: Cached>(owners: &Informer<K>, target: &ObjectMeta) -> Vec<Arc<K>> {
    let namespace = namespace(target);
    if owners.is_empty_in(namespace) {
        return Vec::new();
    }
    let mut found = owners.by_index(BY_SELECTOR, namespace);
    for group in 1..=MAX_GROUP {
        // A matching selector of n labels is under n of these keys, so the n - 1 most common ones, such as
        // `app.kubernetes.io/component=server`, need not be read.
        let mut keys: Vec<_> = label_keys(&group_scope(namespace, group), target.labels.as_ref()).collect();
        keys.sort_by_cached_key(|key| std::cmp::Reverse(owners.count_by_index(BY_SELECTOR, key)));
        found.extend(keys.iter().skip(group - 1).flat_map(|key| owners.by_index(BY_SELECTOR, key)));
    }
    found.sort_by(|a, b| a.meta().name.cmp(&b.meta().name));
    found.dedup_by(|a, b| Arc::ptr_eq(a, b));
    found
}

/// Whether labels match a selector. An invalid selector matches nothing. The selector is evaluated directly
/// rather than compiled, since most are used only once.
pub(crate) fn selector_matches(selector: &LabelSelector, labels: Option<&Labels>) -> bool {
    let label = |name: &String| labels?.get(name);
    selector.match_labels.iter().flatten().all(|(name, value)| label(name) == Some(value))
        && selector.match_expressions.iter().flatten().all(|term| {
            match (term.operator.as_str(), &term.values, label(&term.key)) {
                ("In", Some(values), label) => label.is_some_and(|label| values.contains(label)),
                ("NotIn", Some(values), label) => label.is_none_or(|label| !values.contains(label)),
                ("Exists", _, label) => label.is_some(),
                ("DoesNotExist", _, label) => label.is_none(),
                _ => false,
            }
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::{Value, json};

    /// Returns the candidates for `labels` among selectors, which are the `data` of ConfigMaps.
    fn candidates(selectors: &[Value], labels: &Value) -> Vec<String> {
        let owners = Informer::<ConfigMap>::default();
        owners.index(BY_SELECTOR, |owner| selector_keys(&owner.metadata, owner.data.as_ref()));
        for (name, data) in selectors.iter().enumerate() {
            let owner = json!({"metadata": {"name": name.to_string(), "namespace": "n"}, "data": data});
            owners.apply(serde_json::from_value(owner).unwrap());
        }
        let target = serde_json::from_value(json!({"namespace": "n", "labels": labels})).unwrap();
        selecting(&owners, &target).iter().filter_map(|owner| owner.metadata.name.clone()).collect()
    }

    #[test]
    fn label_index_finds_matching_selectors_of_any_size() {
        let labels = json!({"a": "1", "b": "1", "c": "1", "d": "1"});
        let selectors =
            [json!({}), json!({"d": "1"}), json!({"a": "1", "c": "1"}), labels.clone(), json!({"a": "2"})];
        assert_eq!(candidates(&selectors, &labels), ["0", "1", "2", "3"]);
    }

    #[test]
    fn label_index_skips_selectors_that_share_only_common_labels() {
        let release = |name: u8| json!({"component": "server", "instance": name.to_string(), "name": "db"});
        assert_eq!(candidates(&Vec::from_iter((0..9).map(release)), &release(4)), ["4"]);
    }
}
