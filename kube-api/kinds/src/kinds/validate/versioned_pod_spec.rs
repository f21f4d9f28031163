//! The pod spec rules that depend on the Kubernetes version, for pods and all pod templates.

use kube_api_schema::Level::{V1_36, V1_37};
use kube_api_schema::gates::BehaviorGate::{RestartAllContainersOnContainerExits, StrictIPCIDRValidation};
use serde_json::Value;

use super::check::FieldConstraint::{
    Forbidden, Gated, Include, OneOfIfSet, Required, Satisfies, Since, When,
};
use super::{FieldRule, has, items, strict_ip};

/// Returns the rule that applies these checks to a kind's pod spec; `None` if the kind has no pod spec.
pub(super) fn rule_for(group: &str, kind: &str) -> Option<FieldRule> {
    let path = match (group, kind) {
        ("", "Pod") => "spec",
        ("", "PodTemplate") => "template.spec",
        ("", "ReplicationController") | ("apps", _) | ("batch", "Job") => "spec.template.spec",
        ("batch", "CronJob") => "spec.jobTemplate.spec.template.spec",
        _ => return None,
    };
    Some((path, Include(if kind == "Pod" { POD } else { TEMPLATE })))
}

const POD: &[FieldRule] = &[
    ("", Gated(RestartAllContainersOnContainerExits, RESTART_RULES_SINCE_1_36, RESTART_RULES_BEFORE_1_36)),
    ("", Gated(StrictIPCIDRValidation, strict_ip::POD_SPEC, &[])),
    ("initContainers[]", Since(V1_36, &[("", When(|it| !is_sidecar(it), FORBID_RESTART_ON_RESIZE))])),
];
const TEMPLATE: &[FieldRule] =
    &[("", Include(POD)), ("volumes[].image.reference", Since(V1_37, &[("", Required(""))]))];

const RESTART_ACTION: &[FieldRule] = &[("restartPolicyRules[].action", OneOfIfSet(&["Restart"]))];
const RESTART_RULES_BEFORE_1_36: &[FieldRule] = &[
    ("containers[]", Include(RESTART_ACTION)),
    ("initContainers[]", When(|it| has(it, "restartPolicy") && !is_sidecar(it), RESTART_ACTION)),
    (
        "initContainers[]",
        When(|it| is_sidecar(it) && !items(it, "restartPolicyRules").is_empty(), FORBID_RESTART_RULES),
    ),
];
const FORBID_RESTART_RULES: &[FieldRule] = &[(
    "restartPolicyRules",
    Forbidden("restartPolicyRules are not allowed for init containers with restart policy Always"),
)];

const ANY_RESTART_ACTION: &[FieldRule] =
    &[("restartPolicyRules[].action", OneOfIfSet(&["Restart", "RestartAllContainers"]))];
const RESTART_RULES_SINCE_1_36: &[FieldRule] = &[
    ("containers[]", Include(ANY_RESTART_ACTION)),
    ("initContainers[]", When(|it| !is_sidecar(it), ANY_RESTART_ACTION)),
    // A sidecar is always restarted on its own, so its only useful action is `RestartAllContainers`.
    (
        "initContainers[]",
        When(is_sidecar, &[("restartPolicyRules[].action", OneOfIfSet(&["RestartAllContainers"]))]),
    ),
];

const FORBID_RESTART_ON_RESIZE: &[FieldRule] = &[(
    "resizePolicy[].restartPolicy",
    Satisfies(
        |it| it != "RestartContainer",
        "must not be set to 'RestartContainer' for non-sidecar initContainers",
    ),
)];

fn is_sidecar(container: &Value) -> bool {
    container["restartPolicy"] == "Always"
}
