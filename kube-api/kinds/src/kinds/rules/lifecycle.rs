//! The `Lifecycle` options of the built-in kinds.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::text;
use crate::kinds::Lifecycle;

/// API groups, each with a space-separated list of kinds.
type KindsByGroup = &'static [(&'static str, &'static str)];

const CREATED_ON_UPDATE: KindsByGroup = &[
    ("", "Endpoints Event LimitRange Service"),
    ("coordination.k8s.io", "Lease LeaseCandidate"),
    ("events.k8s.io", "Event"),
    ("node.k8s.io", "RuntimeClass"),
    ("rbac.authorization.k8s.io", "ClusterRole ClusterRoleBinding Role RoleBinding"),
];

/// The kinds whose updates must specify a `resourceVersion`.
const REQUIRES_RESOURCE_VERSION: KindsByGroup = &[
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

const RETURNS_DELETED_OBJECT: KindsByGroup = &[
    (
        "",
        "Namespace PersistentVolume PersistentVolumeClaim Pod PodTemplate ResourceQuota Service ServiceAccount",
    ),
    ("resource.k8s.io", "DeviceClass DeviceTaintRule ResourceClaim ResourceClaimTemplate ResourceSlice"),
    ("storage.k8s.io", "CSIDriver CSINode StorageClass VolumeAttachment VolumeAttributesClass"),
];

/// The kinds that keep their status on create: kubelets report a node's status when they register it.
const KEEPS_STATUS_ON_CREATE: KindsByGroup = &[("", "Node")];
const EXPIRES: KindsByGroup = &[("", "Event"), ("events.k8s.io", "Event")];
/// The kinds that get the CRD cleanup finalizer, so that their custom resources are deleted first.
const HAS_CLEANUP_FINALIZER: KindsByGroup = &[("apiextensions.k8s.io", "CustomResourceDefinition")];
const ALLOCATES_IPS_AND_PORTS: KindsByGroup = &[("", "Service")];
const CACHED_BY_PROXIES: KindsByGroup = &[("", "Service"), ("discovery.k8s.io", "EndpointSlice")];
const ORPHANS_BY_DEFAULT: KindsByGroup = &[("", "ReplicationController"), ("batch", "Job")];
/// The kinds whose generation is also incremented by changes to this metadata field.
const GENERATION_METADATA_FIELDS: [(KindsByGroup, &str); 2] =
    [(&[("apps", "Deployment")], "annotations"), (&[("discovery.k8s.io", "EndpointSlice")], "labels")];
const SPEC_FINALIZERS: KindsByGroup = &[("", "Namespace")];

pub(super) fn lifecycle(group: &str, kind: &str) -> Lifecycle {
    let is_in = |names: KindsByGroup| {
        names.iter().any(|(of, kinds)| *of == group && kinds.split_whitespace().any(|name| name == kind))
    };
    Lifecycle {
        expires: is_in(EXPIRES),
        create_on_update: is_in(CREATED_ON_UPDATE),
        unconditional_update: !is_in(REQUIRES_RESOURCE_VERSION),
        keeps_status: is_in(KEEPS_STATUS_ON_CREATE),
        returns_deleted: is_in(RETURNS_DELETED_OBJECT),
        spec_finalizers: is_in(SPEC_FINALIZERS),
        allocates_ips_and_ports: is_in(ALLOCATES_IPS_AND_PORTS),
        is_cached_by_proxies: is_in(CACHED_BY_PROXIES),
        generation_metadata_field: GENERATION_METADATA_FIELDS
            .into_iter()
            .find(|(names, _)| is_in(names))
            .map(|(_, key)| key),
        orphans_by_default: is_in(ORPHANS_BY_DEFAULT),
        cleanup: is_in(HAS_CLEANUP_FINALIZER).then_some(crate::crd::CLEANUP_FINALIZER),
        ..Lifecycle::DEFAULT
    }
}

/// Returns a pod's default deletion grace period in seconds; `None` if the pod is unscheduled or has finished.
pub(super) fn pod_grace_period(pod: &Value) -> Option<i64> {
    const DEFAULT_GRACE_SECONDS: i64 = 30;
    let is_done = matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
    if text(pod, "/spec/nodeName").is_empty() || is_done {
        return None;
    }
    let configured = pod.at("/spec/terminationGracePeriodSeconds").and_then(Value::as_i64);
    Some(configured.unwrap_or(DEFAULT_GRACE_SECONDS))
}
