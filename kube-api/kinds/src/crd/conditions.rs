//! What the status of a definition says.

use kube_api_schema::object::{field_mut, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

use super::check::approval::{self, Approval};
use super::definition::is_in_condition;
use super::names::{Claims, accept};

/// Sets a condition; the time is that of the last change of its state.
pub fn set(definition: &mut Value, ty: &str, [status, reason, message]: [&str; 3], now: &str) {
    let mut condition = json!({
        "type": ty, "status": status, "reason": reason, "message": message, "lastTransitionTime": now,
    });
    let status = field_mut(definition, "status");
    let conditions = status.entry("conditions").or_insert(Value::Null);
    if !conditions.is_array() {
        *conditions = json!([]);
    }
    let Some(conditions) = conditions.as_array_mut() else { return };
    match conditions.iter_mut().find(|known| known["type"] == ty) {
        Some(known) => {
            if known["status"] == condition["status"] {
                condition["lastTransitionTime"] = known["lastTransitionTime"].clone();
            }
            *known = condition;
        }
        None => conditions.push(condition),
    }
}

/// Gives a definition its names and says whether it is established.
pub fn settle(definition: &mut Value, claims: &Claims<'_>, now: &str) {
    let (names, conflict) = accept(definition, claims);
    field_mut(definition, "status").insert("acceptedNames".to_owned(), names);
    match &conflict {
        Some(conflict) => {
            set(definition, "NamesAccepted", ["False", conflict.reason, &conflict.message], now);
            if !is_in_condition(definition, "Established") {
                let refused = ["False", "NotAccepted", "not all names are accepted"];
                set(definition, "Established", refused, now);
            }
        }
        None => {
            set(definition, "NamesAccepted", ["True", "NoConflicts", "no conflicts found"], now);
            if !is_in_condition(definition, "Established") {
                let accepted = ["True", "InitialNamesAccepted", "the initial names have been accepted"];
                set(definition, "Established", accepted, now);
            }
        }
    }
    if approval::is_protected(text(definition, "/spec/group")) {
        approve(definition, now);
    }
}

fn approve(definition: &mut Value, now: &str) {
    let (approval, message) = approval::of(definition);
    let (status, reason) = match approval {
        Approval::Given => ("True", "ApprovedAnnotation"),
        Approval::Bypassed => ("False", "UnapprovedAnnotation"),
        Approval::Missing => ("False", "MissingAnnotation"),
        Approval::Invalid => ("False", "InvalidAnnotation"),
    };
    set(definition, "KubernetesAPIApprovalPolicyConformant", [status, reason, &message], now);
}

/// Whether a definition does not have yet what it asks for.
pub fn is_open(definition: &Value) -> bool {
    definition.at("/spec/names") != definition.at("/status/acceptedNames")
        || !["NamesAccepted", "Established"].iter().all(|ty| is_in_condition(definition, ty))
        || approval::is_protected(text(definition, "/spec/group"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_established_with_its_names() {
        let names = json!({"plural": "widgets", "kind": "Widget"});
        let mut definition =
            json!({"spec": {"group": "example.com", "names": names}, "status": {"conditions": null}});
        settle(&mut definition, &Claims::default(), "t1");
        assert!(is_in_condition(&definition, "NamesAccepted") && is_in_condition(&definition, "Established"));
        assert_eq!(definition["status"]["acceptedNames"], names);
        let before = definition.clone();
        settle(&mut definition, &Claims::of([&before]), "t2");
        assert_eq!(definition, before, "nothing changed, not even a time");
        let mut back = before.clone();
        back["status"]["conditions"][0]["status"] = "False".into();
        assert!(
            is_open(&back) && !is_open(&before),
            "who gives up a name that is taken has no conflict any more"
        );
        let mut other = json!({"spec": {"group": "example.com", "names": names}});
        settle(&mut other, &Claims::of([&before]), "t3");
        assert_eq!(other["status"]["conditions"][0]["reason"], "KindConflict");
        assert!(!is_in_condition(&other, "Established"));
    }
}
