//! Maintains the conditions in a CRD's status.

use kube_api_schema::object::{field_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::check::approval::{self, ApprovalState};
use super::definition::is_condition_true;
use super::names::{UsedCrdNames, accept_names};

/// The state of one of a CRD's conditions.
#[derive(Debug, Clone, Copy)]
pub struct ConditionState<'s> {
    /// `True` or `False`.
    pub status: &'s str,
    /// The cause in CamelCase, for programs.
    pub reason: &'s str,
    /// The cause in words, for people.
    pub message: &'s str,
}

const NO_CONFLICTS: ConditionState<'static> =
    ConditionState { status: "True", reason: "NoConflicts", message: "no conflicts found" };
const ESTABLISHED: ConditionState<'static> = ConditionState {
    status: "True",
    reason: "InitialNamesAccepted",
    message: "the initial names have been accepted",
};
const NOT_ESTABLISHED: ConditionState<'static> =
    ConditionState { status: "False", reason: "NotAccepted", message: "not all names are accepted" };

/// Sets a condition. Its `lastTransitionTime` changes only if its status does.
pub fn set_condition(crd: &mut Value, ty: &str, state: ConditionState<'_>, now: &str) {
    let mut condition = json!({
        "type": ty,
        "status": state.status,
        "reason": state.reason,
        "message": state.message,
        "lastTransitionTime": now,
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

    let names_accepted = match &conflict {
        Some(conflict) => {
            ConditionState { status: "False", reason: conflict.reason, message: &conflict.message }
        }
        None => NO_CONFLICTS,
    };
    set_condition(crd, "NamesAccepted", names_accepted, now);

    // An established CRD stays so despite a conflict, since it keeps the names that were accepted earlier.
    if !is_condition_true(crd, "Established") {
        let established = if conflict.is_some() { NOT_ESTABLISHED } else { ESTABLISHED };
        set_condition(crd, "Established", established, now);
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

    let state = ConditionState { status, reason, message: &message };
    set_condition(crd, "KubernetesAPIApprovalPolicyConformant", state, now);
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
