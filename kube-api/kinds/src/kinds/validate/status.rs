//! What controllers say about objects.

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    AtLeast, Grows, Like, MaxBytes, MaxItems, Named, NotAbove, NotNegative, Required, Since, Supported, Text,
    Unique, With,
};
use super::{Check, Errors, Line, Path, has, names, persistent, resources, text};

const OF_ALL: Check = NotAbove("replicas", "cannot be greater than status.replicas");
const OF_READY: Check = NotAbove("readyReplicas", "cannot be greater than readyReplicas");
const STATES: Check = Supported(&["False", "True", "Unknown"]);

const COUNTS: &[Line] = &[
    ("observedGeneration|replicas|readyReplicas|availableReplicas|terminatingReplicas", NotNegative),
    ("collisionCount", NotNegative),
    ("collisionCount", Grows("cannot be decremented")),
];

pub(super) const REPLICA_SET: &[Line] = &[
    ("status", Like(COUNTS)),
    ("status.fullyLabeledReplicas", NotNegative),
    ("status.fullyLabeledReplicas|readyReplicas|availableReplicas", OF_ALL),
    ("status.availableReplicas", OF_READY),
];

pub(super) const DEPLOYMENT: &[Line] = &[
    ("status", Like(COUNTS)),
    ("status.updatedReplicas|unavailableReplicas", NotNegative),
    ("status.updatedReplicas|readyReplicas|availableReplicas", OF_ALL),
    ("status.availableReplicas", OF_READY),
];

pub(super) const STATEFUL_SET: &[Line] = &[
    ("status", Like(COUNTS)),
    ("status.currentReplicas|updatedReplicas", NotNegative),
    ("status.readyReplicas|currentReplicas|updatedReplicas|availableReplicas", OF_ALL),
    ("status.availableReplicas", NotAbove("readyReplicas", "cannot be greater than status.readyReplicas")),
];

pub(super) const DAEMON_SET: &[Line] = &[
    ("status.currentNumberScheduled|numberMisscheduled|desiredNumberScheduled|numberReady", NotNegative),
    ("status.updatedNumberScheduled|numberAvailable|numberUnavailable", NotNegative),
    ("status", Like(COUNTS)),
];

pub(super) const AUTOSCALER: &[Line] = &[("status.currentReplicas|desiredReplicas", NotNegative)];

pub(super) const BUDGET: &[Line] = &[
    ("status", Like(CONDITIONS)),
    ("status.disruptionsAllowed|currentHealthy|desiredHealthy|expectedPods", NotNegative),
];

pub(super) const POLICY: &[Line] = &[
    ("status.typeChecking.expressionWarnings[].warning|fieldRef", Required("")),
    ("status", Like(CONDITIONS)),
];

pub(super) const TAINT_RULE: &[Line] = &[("status.conditions", MaxItems(8)), ("status", Like(CONDITIONS))];

pub(super) const MIGRATION: &[Line] = &[("status", Since(Level::V1_37, CONDITIONS))];

pub(super) const API_SERVICE: &[Line] =
    &[("status.conditions[].status", Supported(&["True", "False", "Unknown"]))];

pub(super) const FLOW: &[Line] =
    &[("status.conditions", Unique("type")), ("status.conditions[].type", Required(""))];

pub(super) const NAMESPACE: &[Line] = &[("", With(phase))];

pub(super) const CLAIM: &[Line] = &[
    ("status.capacity[]", With(persistent::amount)),
    ("status.allocatedResources[]|allocatedResourceStatuses[]", With(of_storage)),
    ("status.allocatedResources[]", With(persistent::amount)),
    ("status.allocatedResourceStatuses[]", With(resizing)),
];

/// Conditions in the form that newer kinds share.
pub(super) const CONDITIONS: &[Line] = &[
    ("conditions", Unique("type")),
    ("conditions[].type", Text(names::label_key)),
    ("conditions[].status", STATES),
    ("conditions[].observedGeneration", AtLeast(0, "must be greater than or equal to zero")),
    ("conditions[].lastTransitionTime", Required("")),
    ("conditions[].reason", Named(reason)),
    ("conditions[].reason", MaxBytes(1024)),
    ("conditions[].message", MaxBytes(32 * 1024)),
];

fn reason(reason: &str) -> Vec<String> {
    let is_word = reason.bytes().all(|b| b.is_ascii_alphanumeric() || b"_,:".contains(&b));
    if is_word && reason.starts_with(char::is_alphabetic) && !reason.ends_with([',', ':']) {
        return Vec::new();
    }
    let message = "a condition reason must start with alphabetic character, optionally followed by a string of \
        alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'";
    let examples = ["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"];
    vec![names::pattern_complaint(message, "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?", &examples)]
}

fn phase(errors: &mut Errors, namespace: &Value, path: &Path<'_>) {
    let (due, why) = match has(&namespace["metadata"], "deletionTimestamp") {
        true => ("Terminating", "may only be 'Terminating' if `deletionTimestamp` is not empty"),
        false => ("Active", "may only be 'Active' if `deletionTimestamp` is empty"),
    };
    let phase = text(&namespace["status"], "phase");
    errors.must(&path.to("status.Phase"), phase, phase == due, why);
}

/// Of Kubernetes' own resources a claim has only one.
fn of_storage(errors: &mut Errors, _: &Value, path: &Path<'_>) {
    let (name, complaints) = (path.entry(), names::label_key(path.entry()));
    if complaints.is_empty() && resources::is_native(name) {
        errors.supported(&path.list(), name, &["storage"]);
    }
    errors.complaints(&path.list(), name, complaints);
}

fn resizing(errors: &mut Errors, state: &Value, path: &Path<'_>) {
    let known = [
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    if !known.iter().any(|known| state == known) {
        errors.add(FieldError::not_supported(path.list(), path.entry(), &known));
    }
}
