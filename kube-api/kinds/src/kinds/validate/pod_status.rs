//! Validates the pod status that kubelets and schedulers write.
//!
//! A rejected status update leaves the pod with a stale status permanently. So, unlike upstream, this accepts
//! several pod IPs of one family, and a terminated container that is reported as running again: kubelets
//! report whatever their container runtime returns.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtLeast, ForbidChange, Format, Include, ReportAs, Required, RequiredFormat, StrictFormat, Unique, Update,
    When, With,
};
use super::{
    ErrorList, FieldConstraint, FieldPath, FieldRule, annotations, each, formats, has, items, names,
    security, text,
};
use crate::kinds::rules::qos_class;

const NON_NEGATIVE: FieldConstraint = AtLeast(0, "must be a non-negative integer");
const CONTAINER_USER: &[FieldRule] = &[("user.linux.uid|gid|supplementalGroups[]", security::ID)];

pub(super) const STATUS: &[FieldRule] = &[
    ("metadata.annotations", Update(annotations::validate_annotations_update)),
    ("status.conditions[].type", ReportAs("Type", &StrictFormat(names::label_key))),
    ("status.conditions[].observedGeneration", NON_NEGATIVE),
    ("status.nominatedNodeName", Format(names::dns1123_subdomain)),
    ("", When(is_bound_and_nominated, &[("status.nominatedNodeName", FROZEN_WHEN_BOUND)])),
    ("status.observedGeneration", NON_NEGATIVE),
    ("", Update(validate_qos_class_update)),
    ("", With(validate_claim_statuses)),
    ("status.resourceClaimStatuses", Unique("name")),
    (
        "status.resourceClaimStatuses[].resourceClaimName",
        ReportAs("name", &StrictFormat(names::dns1123_subdomain)),
    ),
    ("status.extendedResourceClaimStatus", Include(EXTENDED_RESOURCE_CLAIM)),
    ("", With(validate_request_mappings)),
    ("status", With(validate_host_ips)),
    ("status.podIPs[]|hostIPs[].ip", ReportAs("", &StrictFormat(formats::ip))),
    (
        "status.containerStatuses[]|initContainerStatuses[]|ephemeralContainerStatuses[]",
        Include(CONTAINER_USER),
    ),
];

const EXTENDED_RESOURCE_CLAIM: &[FieldRule] = &[
    ("requestMappings", Required("at least one request mapping is required")),
    ("requestMappings[].requestName", StrictFormat(names::dns1123_label)),
    ("resourceClaimName", RequiredFormat(names::dns1123_subdomain)),
];

const FROZEN_WHEN_BOUND: FieldConstraint =
    ForbidChange("may not be set on pods that are already bound to a node");

fn is_bound_and_nominated(pod: &Value) -> bool {
    has(&pod["spec"], "nodeName") && has(&pod["status"], "nominatedNodeName")
}

/// `qosClass` is immutable, unless the update sets the class computed from the spec, or the pod is a mirror pod.
fn validate_qos_class_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let new_class = &new["status"]["qosClass"];
    let old_class = &old["status"]["qosClass"];
    if new_class != old_class
        && new_class != qos_class(&new["spec"])
        && !has(&new["metadata"]["annotations"], annotations::MIRROR_POD_ANNOTATION)
    {
        errors.immutable(new_class, old_class, &FieldPath::new("status.qosClass"));
    }
    errors.0
}

fn validate_claim_statuses(errors: &mut ErrorList, pod: &Value, path: &FieldPath<'_>) {
    let spec_claims: BTreeSet<_> =
        items(&pod["spec"], "resourceClaims").iter().map(|claim| text(claim, "name")).collect();
    for (path, claim) in each(&pod["status"], &path.child("status"), "resourceClaimStatuses") {
        let name = text(claim, "name");
        let detail = "must match the name of an entry in `spec.resourceClaims`";
        errors.ensure(&path.child("name"), name, spec_claims.contains(name), detail);
    }
}

/// Validates that each request of the pod's extended resource claim is for a resource that a container requests.
fn validate_request_mappings(errors: &mut ErrorList, pod: &Value, path: &FieldPath<'_>) {
    let status = &pod["status"]["extendedResourceClaimStatus"];
    let path = path.child("status.extendedResourceClaimStatus");

    let mut seen = BTreeSet::new();
    for (path, mapping) in each(status, &path, "requestMappings") {
        let name = text(mapping, "containerName");
        let resource = text(mapping, "resourceName");
        let request = text(mapping, "requestName");

        match find_container(&pod["spec"], name) {
            Some(container) if has(&container["resources"]["requests"], resource) => {}
            Some(_) => {
                let detail = "must match the extended resource name of an entry in \
                    spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.invalid(&path.child("resourceName"), resource, detail);
            }
            None => {
                let detail =
                    "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.invalid(&path.child("containerName"), name, detail);
            }
        }

        if !seen.insert([name, resource, request]) {
            errors.add(FieldError::duplicate(path.child("requestName"), request));
        }
    }
}

/// Looks up an init container or a regular container by name.
fn find_container<'v>(spec: &'v Value, name: &str) -> Option<&'v Value> {
    let mut containers = items(spec, "initContainers").iter().chain(items(spec, "containers"));
    containers.find(|container| container["name"] == name)
}

fn validate_host_ips(errors: &mut ErrorList, status: &Value, path: &FieldPath<'_>) {
    let Some(first) = status["hostIPs"][0]["ip"].as_str() else { return };
    errors.ensure(
        &path.child("hostIPs[0].ip"),
        first,
        first == text(status, "hostIP"),
        "must be equal to `hostIP`",
    );
}
