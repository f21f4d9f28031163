//! How objects of the built-in kinds come and go.

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::text;
use crate::kinds::Lifecycle;

/// Groups with the names of kinds in them.
type Names = &'static [(&'static str, &'static str)];

const CREATED_ON_UPDATE: Names = &[
    ("", "Endpoints Event LimitRange Service"),
    ("coordination.k8s.io", "Lease LeaseCandidate"),
    ("events.k8s.io", "Event"),
    ("node.k8s.io", "RuntimeClass"),
    ("rbac.authorization.k8s.io", "ClusterRole ClusterRoleBinding Role RoleBinding"),
];

/// An update of these says which version it replaces.
const CONDITIONAL: Names = &[
    (
        "admissionregistration.k8s.io",
        "MutatingAdmissionPolicy MutatingAdmissionPolicyBinding MutatingWebhookConfiguration \
         ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration",
    ),
    ("apiextensions.k8s.io", "CustomResourceDefinition"),
    ("apiregistration.k8s.io", "APIService"),
    ("certificates.k8s.io", "ClusterTrustBundle PodCertificateRequest"),
    ("coordination.k8s.io", "Lease LeaseCandidate"),
    ("internal.apiserver.k8s.io", "StorageVersion"),
    ("node.k8s.io", "RuntimeClass"),
    ("policy", "PodDisruptionBudget"),
    ("storage.k8s.io", "CSIDriver CSINode CSIStorageCapacity VolumeAttachment"),
    ("storagemigration.k8s.io", "StorageVersionMigration"),
];

const RETURNED: Names = &[
    (
        "",
        "Namespace PersistentVolume PersistentVolumeClaim Pod PodTemplate ResourceQuota Service ServiceAccount",
    ),
    ("resource.k8s.io", "DeviceClass DeviceTaintRule ResourceClaim ResourceClaimTemplate ResourceSlice"),
    ("storage.k8s.io", "CSIDriver CSINode StorageClass VolumeAttachment VolumeAttributesClass"),
];

/// Nodes report their status while they register.
const KEEP_STATUS: Names = &[("", "Node")];
const EXPIRE: Names = &[("", "Event"), ("events.k8s.io", "Event")];
/// Their objects go first.
const CLEANED_UP: Names = &[("apiextensions.k8s.io", "CustomResourceDefinition")];
const ADDRESSED: Names = &[("", "Service")];
const ORPHANING: Names = &[("", "ReplicationController"), ("batch", "Job")];
/// Their generation counts changes of this part of the metadata too.
const COUNTED: [(Names, &str); 2] =
    [(&[("apps", "Deployment")], "annotations"), (&[("discovery.k8s.io", "EndpointSlice")], "labels")];
const SPEC_FINALIZERS: Names = &[("", "Namespace")];

pub(super) fn lifecycle(group: &str, kind: &str) -> Lifecycle {
    let is_in = |names: Names| {
        names.iter().any(|(of, kinds)| *of == group && kinds.split_whitespace().any(|name| name == kind))
    };
    Lifecycle {
        expires: is_in(EXPIRE),
        create_on_update: is_in(CREATED_ON_UPDATE),
        unconditional_update: !is_in(CONDITIONAL),
        keeps_status: is_in(KEEP_STATUS),
        returns_deleted: is_in(RETURNED),
        spec_finalizers: is_in(SPEC_FINALIZERS),
        has_addresses: is_in(ADDRESSED),
        generation_counts: COUNTED.into_iter().find(|(names, _)| is_in(names)).map(|(_, key)| key),
        orphans: is_in(ORPHANING),
        cleanup: is_in(CLEANED_UP).then_some(crate::crd::CLEANUP),
        ..Lifecycle::DEFAULT
    }
}

/// Only pods that a node runs go on for a while.
pub(super) fn pod_grace(pod: &Value) -> Option<i64> {
    const SECONDS: i64 = 30;
    let is_done = matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    if text(pod, "/spec/nodeName").is_empty() || is_done {
        return None;
    }
    let configured = pod.at("/spec/terminationGracePeriodSeconds").and_then(Value::as_i64);
    Some(configured.unwrap_or(SECONDS))
}
