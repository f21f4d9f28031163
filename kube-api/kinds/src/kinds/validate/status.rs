//! Validates the `status` that controllers write on built-in kinds.

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtLeast, Include, MaxBytes, MaxItems, NonDecreasing, NotAbove, NotNegative, Required, RequiredFormat,
    Since, StrictFormat, Supported, Unique, With,
};
use super::{
    ErrorList, FieldConstraint, FieldPath, FieldRule, has, names, persistent_volume, resources, text,
};

const AT_MOST_REPLICAS: FieldConstraint = NotAbove("replicas", "cannot be greater than status.replicas");
const AT_MOST_READY_REPLICAS: FieldConstraint =
    NotAbove("readyReplicas", "cannot be greater than readyReplicas");
const CONDITION_STATUSES: FieldConstraint = Supported(&["False", "True", "Unknown"]);

const REPLICA_COUNTS: &[FieldRule] = &[
    ("observedGeneration|replicas|readyReplicas|availableReplicas|terminatingReplicas", NotNegative),
    ("collisionCount", NotNegative),
    ("collisionCount", NonDecreasing("cannot be decremented")),
];

pub(super) const REPLICA_SET: &[FieldRule] = &[
    ("status", Include(REPLICA_COUNTS)),
    ("status.fullyLabeledReplicas", NotNegative),
    ("status.fullyLabeledReplicas|readyReplicas|availableReplicas", AT_MOST_REPLICAS),
    ("status.availableReplicas", AT_MOST_READY_REPLICAS),
];

pub(super) const DEPLOYMENT: &[FieldRule] = &[
    ("status", Include(REPLICA_COUNTS)),
    ("status.updatedReplicas|unavailableReplicas", NotNegative),
    ("status.updatedReplicas|readyReplicas|availableReplicas", AT_MOST_REPLICAS),
    ("status.availableReplicas", AT_MOST_READY_REPLICAS),
];

pub(super) const STATEFUL_SET: &[FieldRule] = &[
    ("status", Include(REPLICA_COUNTS)),
    ("status.currentReplicas|updatedReplicas", NotNegative),
    ("status.readyReplicas|currentReplicas|updatedReplicas|availableReplicas", AT_MOST_REPLICAS),
    ("status.availableReplicas", NotAbove("readyReplicas", "cannot be greater than status.readyReplicas")),
];

pub(super) const DAEMON_SET: &[FieldRule] = &[
    ("status.currentNumberScheduled|numberMisscheduled|desiredNumberScheduled|numberReady", NotNegative),
    ("status.updatedNumberScheduled|numberAvailable|numberUnavailable", NotNegative),
    ("status", Include(REPLICA_COUNTS)),
];

pub(super) const AUTOSCALER: &[FieldRule] = &[("status.currentReplicas|desiredReplicas", NotNegative)];

pub(super) const DISRUPTION_BUDGET: &[FieldRule] = &[
    ("status", Include(CONDITIONS)),
    ("status.disruptionsAllowed|currentHealthy|desiredHealthy|expectedPods", NotNegative),
];

pub(super) const POLICY: &[FieldRule] = &[
    ("status.typeChecking.expressionWarnings[].warning|fieldRef", Required("")),
    ("status", Include(CONDITIONS)),
];

pub(super) const TAINT_RULE: &[FieldRule] =
    &[("status.conditions", MaxItems(8)), ("status", Include(CONDITIONS))];

pub(super) const MIGRATION: &[FieldRule] = &[("status", Since(Level::V1_37, CONDITIONS))];

pub(super) const API_SERVICE: &[FieldRule] =
    &[("status.conditions[].status", Supported(&["True", "False", "Unknown"]))];

pub(super) const FLOW_CONTROL: &[FieldRule] =
    &[("status.conditions", Unique("type")), ("status.conditions[].type", Required(""))];

pub(super) const NAMESPACE: &[FieldRule] = &[("", With(validate_namespace_phase))];

pub(super) const CLAIM: &[FieldRule] = &[
    ("status.capacity[]", With(persistent_volume::validate_quantity)),
    ("status.allocatedResources[]|allocatedResourceStatuses[]", With(validate_pvc_resource_name)),
    ("status.allocatedResources[]", With(persistent_volume::validate_quantity)),
    ("status.allocatedResourceStatuses[]", With(validate_resize_status)),
];

/// Validation rules for a list of standard `metav1.Condition` entries.
pub(super) const CONDITIONS: &[FieldRule] = &[
    ("conditions", Unique("type")),
    ("conditions[].type", StrictFormat(names::label_key)),
    ("conditions[].status", CONDITION_STATUSES),
    ("conditions[].observedGeneration", AtLeast(0, "must be greater than or equal to zero")),
    ("conditions[].lastTransitionTime", Required("")),
    ("conditions[].reason", RequiredFormat(validate_condition_reason)),
    ("conditions[].reason", MaxBytes(1024)),
    ("conditions[].message", MaxBytes(32 * 1024)),
];

fn validate_condition_reason(reason: &str) -> Vec<String> {
    let is_word = reason.bytes().all(|b| b.is_ascii_alphanumeric() || b"_,:".contains(&b));
    if is_word && reason.starts_with(char::is_alphabetic) && !reason.ends_with([',', ':']) {
        return Vec::new();
    }
    let message = "a condition reason must start with alphabetic character, optionally followed by a string of \
        alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'";
    let examples = ["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"];
    vec![names::regex_error(message, "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?", &examples)]
}

fn validate_namespace_phase(errors: &mut ErrorList, namespace: &Value, path: &FieldPath<'_>) {
    let path = &path.child("status.Phase");
    let phase = text(&namespace["status"], "phase");
    let is_deleted = has(&namespace["metadata"], "deletionTimestamp");
    if is_deleted && phase != "Terminating" {
        errors.invalid(path, phase, "may only be 'Terminating' if `deletionTimestamp` is not empty");
    } else if !is_deleted && phase != "Active" {
        errors.invalid(path, phase, "may only be 'Active' if `deletionTimestamp` is empty");
    }
}

/// Validates a resource name in a PVC's status. `storage` is the only native resource allowed.
fn validate_pvc_resource_name(errors: &mut ErrorList, _: &Value, path: &FieldPath<'_>) {
    let name = path.map_key();
    let messages = names::label_key(path.map_key());
    if messages.is_empty() && resources::is_native(name) {
        errors.check_supported(&path.without_subscript(), name, &["storage"]);
    }
    errors.add_invalid(&path.without_subscript(), name, messages);
}

fn validate_resize_status(errors: &mut ErrorList, state: &Value, path: &FieldPath<'_>) {
    let known = [
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    if !known.iter().any(|known| state == known) {
        errors.add(FieldError::not_supported(path.without_subscript(), path.map_key(), &known));
    }
}
