//! What node agents and schedulers say about pods.
//!
//! A status that is refused leaves a pod showing an old one for good. So, unlike upstream, a pod may have several addresses of
//! a family, and a container that had ended may be said to run again: node agents report what their runtime tells them.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{AtLeast, Called, Format, Frozen, Like, Text, Unique, Update, When, With};
use super::{Check, Errors, Line, Path, annotations, each, formats, has, items, names, security, text};
use crate::kinds::rules::quality_of_service;

const COUNTER: Check = AtLeast(0, "must be a non-negative integer");
const USER: &[Line] = &[("user.linux.uid|gid|supplementalGroups[]", security::ID)];

pub(super) const STATUS: &[Line] = &[
    ("metadata.annotations", Update(annotations::kept)),
    ("status.conditions[].type", Called("Type", &Text(names::label_key))),
    ("status.conditions[].observedGeneration", COUNTER),
    ("status.nominatedNodeName", Format(names::dns1123_subdomain)),
    ("", When(is_bound_and_nominated, &[("status.nominatedNodeName", BOUND)])),
    ("status.observedGeneration", COUNTER),
    ("", Update(class)),
    ("", With(claims)),
    ("status.resourceClaimStatuses", Unique("name")),
    ("status.resourceClaimStatuses[].resourceClaimName", Called("name", &Text(names::dns1123_subdomain))),
    ("status", With(host)),
    ("status.podIPs[]|hostIPs[].ip", Called("", &Text(formats::ip))),
    ("status.containerStatuses[]|initContainerStatuses[]|ephemeralContainerStatuses[]", Like(USER)),
];

const BOUND: Check = Frozen("may not be set on pods that are already bound to a node");

fn is_bound_and_nominated(pod: &Value) -> bool {
    has(&pod["spec"], "nodeName") && has(&pod["status"], "nominatedNodeName")
}

/// The class stays, unless it is corrected: to what the specification makes it, or by the node that has the pod's original.
fn class(new: &Value, old: &Value) -> Vec<FieldError> {
    let (mut errors, now, then) = (Errors::default(), &new["status"]["qosClass"], &old["status"]["qosClass"]);
    if now != then
        && now != quality_of_service(&new["spec"])
        && !has(&new["metadata"]["annotations"], annotations::MIRROR)
    {
        errors.immutable(now, then, &Path::new("status.qosClass"));
    }
    errors.0
}

fn claims(errors: &mut Errors, pod: &Value, path: &Path<'_>) {
    let known: BTreeSet<_> =
        items(&pod["spec"], "resourceClaims").iter().map(|claim| text(claim, "name")).collect();
    for (path, claim) in each(&pod["status"], &path.to("status"), "resourceClaimStatuses") {
        let (name, why) = (text(claim, "name"), "must match the name of an entry in `spec.resourceClaims`");
        errors.must(&path.to("name"), name, known.contains(name), why);
    }
}

fn host(errors: &mut Errors, status: &Value, path: &Path<'_>) {
    let Some(first) = status["hostIPs"][0]["ip"].as_str() else { return };
    errors.must(
        &path.to("hostIPs[0].ip"),
        first,
        first == text(status, "hostIP"),
        "must be equal to `hostIP`",
    );
}
