//! What a pod's specification may say at some levels only, in a pod and in every template.

use kube_api_schema::Level::{V1_36, V1_37};
use serde_json::Value;

use super::check::Check::{Before, Forbidden, Known, Like, Must, Required, Since, When};
use super::{Line, has, items, strict_ip};

/// Where a kind has such a specification, with its lines.
pub(super) fn line(group: &str, kind: &str) -> Option<Line> {
    let path = match (group, kind) {
        ("", "Pod") => "spec",
        ("", "PodTemplate") => "template.spec",
        ("", "ReplicationController") | ("apps", _) | ("batch", "Job") => "spec.template.spec",
        ("batch", "CronJob") => "spec.jobTemplate.spec.template.spec",
        _ => return None,
    };
    Some((path, Like(if kind == "Pod" { POD } else { TEMPLATE })))
}

const POD: &[Line] = &[
    ("", Before(V1_36, ONE_RESTARTS)),
    ("", Since(V1_36, ALL_RESTART)),
    ("", Since(V1_36, strict_ip::POD_SPEC)),
    ("initContainers[]", Since(V1_36, &[("", When(|it| !is_sidecar(it), RESIZED_IN_PLACE))])),
];
const TEMPLATE: &[Line] =
    &[("", Like(POD)), ("volumes[].image.reference", Since(V1_37, &[("", Required(""))]))];

const RESTART: &[Line] = &[("restartPolicyRules[].action", Known(&["Restart"]))];
const ONE_RESTARTS: &[Line] = &[
    ("containers[]", Like(RESTART)),
    ("initContainers[]", When(|it| has(it, "restartPolicy") && !is_sidecar(it), RESTART)),
    ("initContainers[]", When(|it| is_sidecar(it) && !items(it, "restartPolicyRules").is_empty(), NO_RULES)),
];
const NO_RULES: &[Line] = &[(
    "restartPolicyRules",
    Forbidden("restartPolicyRules are not allowed for init containers with restart policy Always"),
)];

const EITHER: &[Line] = &[("restartPolicyRules[].action", Known(&["Restart", "RestartAllContainers"]))];
const ALL_RESTART: &[Line] = &[
    ("containers[]", Like(EITHER)),
    ("initContainers[]", When(|it| !is_sidecar(it), EITHER)),
    // A sidecar alone is restarted in any case.
    (
        "initContainers[]",
        When(is_sidecar, &[("restartPolicyRules[].action", Known(&["RestartAllContainers"]))]),
    ),
];

const RESIZED_IN_PLACE: &[Line] = &[(
    "resizePolicy[].restartPolicy",
    Must(
        |it| it != "RestartContainer",
        "must not be set to 'RestartContainer' for non-sidecar initContainers",
    ),
)];

fn is_sidecar(container: &Value) -> bool {
    container["restartPolicy"] == "Always"
}
