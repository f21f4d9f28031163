//! Who may have which names: within a group each belongs to one definition.

use std::collections::HashSet;

use kube_api_schema::names;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use serde_json::{Map, Value};

use super::definition::items;

/// The names that the definitions of a group have.
#[derive(Debug, Default)]
pub struct Claims<'d> {
    resources: HashSet<&'d str>,
    kinds: HashSet<&'d str>,
}

impl<'d> Claims<'d> {
    pub fn of(definitions: impl IntoIterator<Item = &'d Value>) -> Self {
        let mut claims = Self::default();
        for names in definitions.into_iter().filter_map(|definition| definition.at("/status/acceptedNames")) {
            claims.resources.extend(["/plural", "/singular"].map(|key| text(names, key)));
            claims.resources.extend(items(names, "/shortNames").iter().filter_map(Value::as_str));
            claims.kinds.extend(["/kind", "/listKind"].map(|key| text(names, key)));
        }
        claims
    }
}

/// Why a definition does not get a name.
#[derive(Debug, PartialEq, Eq)]
pub struct Conflict {
    pub reason: &'static str,
    pub message: String,
}

/// The names that a definition gets, and the last reason why it does not get all that it asks for. What it has it keeps until it gets
/// another.
pub fn accept(definition: &Value, claims: &Claims<'_>) -> (Value, Option<Conflict>) {
    let empty = Value::Null;
    let wanted = definition.at("/spec/names").unwrap_or(&empty);
    let had = definition.at("/status/acceptedNames").unwrap_or(&empty);
    let mut accepted = had.as_object().cloned().unwrap_or_default();
    let mut conflict = None;
    let taken = |name: &str| format!("{name:?} is already in use");
    for (key, reason, used) in [
        ("plural", "PluralConflict", &claims.resources),
        ("singular", "SingularConflict", &claims.resources),
        ("shortNames", "ShortNamesConflict", &claims.resources),
        ("kind", "KindConflict", &claims.kinds),
        ("listKind", "ListKindConflict", &claims.kinds),
    ] {
        let names = |of: &'_ Value| -> Vec<String> {
            let value = of.get(key);
            let list =
                value.and_then(Value::as_array).into_iter().flatten().chain(value.filter(|v| v.is_string()));
            list.filter_map(|name| name.as_str().map(str::to_owned)).collect()
        };
        let own = names(had);
        let refused: Vec<String> = names(wanted)
            .iter()
            .filter(|name| !own.contains(name) && used.contains(name.as_str()))
            .map(|name| taken(name))
            .collect();
        match refused.as_slice() {
            [] => take(&mut accepted, wanted, key),
            [one] => conflict = Some(Conflict { reason, message: one.clone() }),
            several => conflict = Some(Conflict { reason, message: format!("[{}]", several.join(", ")) }),
        }
    }
    take(&mut accepted, wanted, "categories");
    (Value::Object(accepted), conflict)
}

fn take(accepted: &mut Map<String, Value>, wanted: &Value, key: &str) {
    match wanted.get(key) {
        Some(names) => accepted.insert(key.to_owned(), names.clone()),
        None => accepted.remove(key),
    };
}

/// What is wrong with a name that may have capital letters.
pub(crate) fn mixed_case(name: &str) -> Option<String> {
    let found = names::dns1035_label(&name.to_lowercase());
    (!found.is_empty())
        .then(|| format!("may have mixed case, but should otherwise match: {}", found.join(",")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_belongs_to_one_definition() {
        let names = |plural: &str, kind: &str, short: &str| json!({"plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List"), "shortNames": [short]});
        let first = json!({"status": {"acceptedNames": names("widgets", "Widget", "w")}});
        let claims = Claims::of([&first]);
        let same = json!({"spec": {"names": names("widgets", "Widget", "w")}, "status": first["status"]});
        assert_eq!(accept(&same, &claims), (first["status"]["acceptedNames"].clone(), None));
        let other = json!({"spec": {"names": names("wheels", "Wheel", "w")}});
        let (accepted, conflict) = accept(&other, &claims);
        assert_eq!((&accepted["kind"], accepted.get("shortNames")), (&json!("Wheel"), None));
        let message = "\"w\" is already in use".to_owned();
        assert_eq!(conflict, Some(Conflict { reason: "ShortNamesConflict", message }));
    }
}
