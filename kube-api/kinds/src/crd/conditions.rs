//! Maintains the conditions in a CRD's status.

use kube_api_schema::object::{field_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::check::approval::{self, ApprovalState};
use super::definition::is_condition_true;
use super::names::{UsedCrdNames, accept_names};

/// Sets a condition. Its `lastTransitionTime` changes only if its status does.
pub fn set_condition(crd: &mut Value, ty: &str, [status, reason, message]: [&str; 3], now: &str) {
    let mut condition = json!({
        "type": ty, "status": status, "reason": reason, "message": message, "lastTransitionTime": now,
    });
    let status = field_mut(crd, "status");
    let conditions = status.entry("conditions").or_insert(Value::Null);
    if !conditions.is_array() {
        *conditions = json!([]);
    }
    let Some(conditions) = conditions.as_array_mut() else { return };
    match conditions.iter_mut().find(|existing| existing["type"] == ty) {
        Some(existing) => {
            if existing["status"] == condition["status"] {
                condition["lastTransitionTime"] = existing["lastTransitionTime"].clone();
            }
            *existing = condition;
        }
        None => conditions.push(condition),
    }
}

/// Updates a CRD's `acceptedNames` and its `NamesAccepted`, `Established` and API approval conditions.
pub fn reconcile_status(crd: &mut Value, used_names: &UsedCrdNames<'_>, now: &str) {
    let (names, conflict) = accept_names(crd, used_names);
    field_mut(crd, "status").insert("acceptedNames".to_owned(), names);
    match &conflict {
        Some(conflict) => {
            set_condition(crd, "NamesAccepted", ["False", conflict.reason, &conflict.message], now);
            if !is_condition_true(crd, "Established") {
                let refused = ["False", "NotAccepted", "not all names are accepted"];
                set_condition(crd, "Established", refused, now);
            }
        }
        None => {
            set_condition(crd, "NamesAccepted", ["True", "NoConflicts", "no conflicts found"], now);
            if !is_condition_true(crd, "Established") {
                let accepted = ["True", "InitialNamesAccepted", "the initial names have been accepted"];
                set_condition(crd, "Established", accepted, now);
            }
        }
    }
    if approval::is_protected_group(text(crd, "/spec/group")) {
        set_approval_condition(crd, now);
    }
}

fn set_approval_condition(crd: &mut Value, now: &str) {
    let (approval, message) = approval::approval_state(crd);
    let (status, reason) = match approval {
        ApprovalState::Approved => ("True", "ApprovedAnnotation"),
        ApprovalState::Bypassed => ("False", "UnapprovedAnnotation"),
        ApprovalState::Missing => ("False", "MissingAnnotation"),
        ApprovalState::Invalid => ("False", "InvalidAnnotation"),
    };
    set_condition(crd, "KubernetesAPIApprovalPolicyConformant", [status, reason, &message], now);
}

/// Whether a CRD's status may need an update: its names are not all accepted, it is not established, or its
/// group is protected.
pub fn needs_status_update(crd: &Value) -> bool {
    crd.at("/spec/names") != crd.at("/status/acceptedNames")
        || !["NamesAccepted", "Established"].iter().all(|ty| is_condition_true(crd, ty))
        || approval::is_protected_group(text(crd, "/spec/group"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crd_is_established_once_names_are_accepted() {
        let names = json!({"plural": "widgets", "kind": "Widget"});
        let mut crd =
            json!({"spec": {"group": "example.com", "names": names}, "status": {"conditions": null}});
        reconcile_status(&mut crd, &UsedCrdNames::default(), "t1");
        assert!(is_condition_true(&crd, "NamesAccepted") && is_condition_true(&crd, "Established"));
        assert_eq!(crd["status"]["acceptedNames"], names);
        let before = crd.clone();
        reconcile_status(&mut crd, &UsedCrdNames::from_crds([&before]), "t2");
        assert_eq!(crd, before, "nothing changed, not even a time");
        let mut back = before.clone();
        back["status"]["conditions"][0]["status"] = "False".into();
        assert!(
            needs_status_update(&back) && !needs_status_update(&before),
            "who gives up a name that is taken has no conflict any more"
        );
        let mut other = json!({"spec": {"group": "example.com", "names": names}});
        reconcile_status(&mut other, &UsedCrdNames::from_crds([&before]), "t3");
        assert_eq!(other["status"]["conditions"][0]["reason"], "KindConflict");
        assert!(!is_condition_true(&other, "Established"));
    }
}
