//! Detects CRD naming conflicts: within an API group, each name belongs to one CRD.
#![expect(missing_docs, reason = "internal")]

use std::collections::HashSet;

use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::{Map, Value};

use super::definition::items;

/// The fields of `spec.names` that can conflict, each with its reason in the `NamesAccepted` condition.
const CONFLICT_REASONS: [(&str, &str); 5] = [
    ("plural", "PluralConflict"),
    ("singular", "SingularConflict"),
    ("shortNames", "ShortNamesConflict"),
    ("kind", "KindConflict"),
    ("listKind", "ListKindConflict"),
];

/// The resource and kind names that the CRDs of one API group have been granted.
#[derive(Debug, Default)]
pub struct UsedCrdNames<'d> {
    resources: HashSet<&'d str>,
    kinds: HashSet<&'d str>,
}

impl<'d> UsedCrdNames<'d> {
    pub fn from_crds(crds: impl IntoIterator<Item = &'d Value>) -> Self {
        let mut used_names = Self::default();
        for names in crds.into_iter().filter_map(|crd| crd.at("/status/acceptedNames")) {
            used_names.resources.extend(["/plural", "/singular"].map(|key| text(names, key)));
            used_names.resources.extend(items(names, "/shortNames").iter().filter_map(Value::as_str));
            used_names.kinds.extend(["/kind", "/listKind"].map(|key| text(names, key)));
        }
        used_names
    }
}

/// A CRD naming conflict, with the reason and message for the `NamesAccepted` condition.
#[derive(Debug, PartialEq, Eq)]
pub struct NameConflict {
    pub reason: &'static str,
    pub message: String,
}

/// Returns a CRD's new `acceptedNames` and the last conflict, if any. A previously accepted name is kept
/// until its replacement is accepted.
pub fn accept_names(crd: &Value, used_names: &UsedCrdNames<'_>) -> (Value, Option<NameConflict>) {
    let requested = &crd["spec"]["names"];
    let previously_accepted = &crd["status"]["acceptedNames"];
    let mut accepted = previously_accepted.as_object().cloned().unwrap_or_default();

    let mut conflict = None;
    for (key, reason) in CONFLICT_REASONS {
        let used = if matches!(key, "kind" | "listKind") { &used_names.kinds } else { &used_names.resources };

        // The used names include this CRD's own, which are no conflict.
        let own = name_list(&previously_accepted[key]);
        let conflicts: Vec<String> = name_list(&requested[key])
            .into_iter()
            .filter(|name| !own.contains(name) && used.contains(*name))
            .map(|name| format!("{name:?} is already in use"))
            .collect();

        match conflicts.as_slice() {
            [] => accept_requested(&mut accepted, requested, key),
            [one] => conflict = Some(NameConflict { reason, message: one.clone() }),
            several => conflict = Some(NameConflict { reason, message: format!("[{}]", several.join(", ")) }),
        }
    }

    // Categories are meant to be shared, so they never conflict.
    accept_requested(&mut accepted, requested, "categories");
    (Value::Object(accepted), conflict)
}

/// Returns the names in a field that holds either one name or a list of them.
fn name_list(field: &Value) -> Vec<&str> {
    match field {
        Value::String(name) => vec![name.as_str()],
        Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

fn accept_requested(accepted: &mut Map<String, Value>, requested: &Value, key: &str) {
    match requested.get(key) {
        Some(names) => accepted.insert(key.to_owned(), names.clone()),
        None => accepted.remove(key),
    };
}

/// Returns the validation message for a kind name that is not a DNS-1035 label apart from upper case letters.
pub(crate) fn validate_kind_name(name: &str) -> Option<String> {
    let messages = names::dns1035_label(&name.to_lowercase());
    if messages.is_empty() {
        return None;
    }
    Some(format!("may have mixed case, but should otherwise match: {}", messages.join(",")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn crd_name_in_use_by_another_crd_conflicts() {
        let names = |plural: &str, kind: &str, short: &str| json!({"plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List"), "shortNames": [short]});
        let first = json!({"status": {"acceptedNames": names("widgets", "Widget", "w")}});
        let used_names = UsedCrdNames::from_crds([&first]);
        let same = json!({"spec": {"names": names("widgets", "Widget", "w")}, "status": first["status"]});
        assert_eq!(accept_names(&same, &used_names), (first["status"]["acceptedNames"].clone(), None));
        let other = json!({"spec": {"names": names("wheels", "Wheel", "w")}});
        let (accepted, conflict) = accept_names(&other, &used_names);
        assert_eq!((&accepted["kind"], accepted.get("shortNames")), (&json!("Wheel"), None));
        let message = "\"w\" is already in use".to_owned();
        assert_eq!(conflict, Some(NameConflict { reason: "ShortNamesConflict", message }));
    }
}
