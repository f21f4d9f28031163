//! The `Lifecycle` options of the built-in kinds.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::text;
use crate::kinds::Lifecycle;

/// API groups, each with some of its kinds.
type KindsByGroup = &'static [(&'static str, &'static [&'static str])];

const CREATED_ON_UPDATE: KindsByGroup = &[
    ("", &["Endpoints", "Event", "LimitRange", "Service"]),
    ("coordination.k8s.io", &["Lease", "LeaseCandidate"]),
    ("events.k8s.io", &["Event"]),
    ("node.k8s.io", &["RuntimeClass"]),
    ("rbac.authorization.k8s.io", &["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"]),
];

/// The kinds whose updates must specify a `resourceVersion`.
const REQUIRES_RESOURCE_VERSION: KindsByGroup = &[
    (
        "admissionregistration.k8s.io",
        &[
            "MutatingAdmissionPolicy",
            "MutatingAdmissionPolicyBinding",
            "MutatingWebhookConfiguration",
            "ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicyBinding",
            "ValidatingWebhookConfiguration",
        ],
    ),
    ("apiextensions.k8s.io", &["CustomResourceDefinition"]),
    ("apiregistration.k8s.io", &["APIService"]),
    ("certificates.k8s.io", &["ClusterTrustBundle", "PodCertificateRequest"]),
    ("coordination.k8s.io", &["Lease", "LeaseCandidate"]),
    ("internal.apiserver.k8s.io", &["StorageVersion"]),
    ("node.k8s.io", &["RuntimeClass"]),
    ("policy", &["PodDisruptionBudget"]),
    ("storage.k8s.io", &["CSIDriver", "CSINode", "CSIStorageCapacity", "VolumeAttachment"]),
    ("storagemigration.k8s.io", &["StorageVersionMigration"]),
];

const RETURNS_DELETED_OBJECT: KindsByGroup = &[
    (
        "",
        &[
            "Namespace",
            "PersistentVolume",
            "PersistentVolumeClaim",
            "Pod",
            "PodTemplate",
            "ResourceQuota",
            "Service",
            "ServiceAccount",
        ],
    ),
    (
        "resource.k8s.io",
        &["DeviceClass", "DeviceTaintRule", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice"],
    ),
    (
        "storage.k8s.io",
        &["CSIDriver", "CSINode", "StorageClass", "VolumeAttachment", "VolumeAttributesClass"],
    ),
];

pub(super) fn lifecycle(group: &str, kind: &str) -> Lifecycle {
    let base = Lifecycle {
        create_on_update: contains(CREATED_ON_UPDATE, group, kind),
        unconditional_update: !contains(REQUIRES_RESOURCE_VERSION, group, kind),
        returns_deleted: contains(RETURNS_DELETED_OBJECT, group, kind),
        ..Lifecycle::DEFAULT
    };

    match (group, kind) {
        ("" | "events.k8s.io", "Event") => Lifecycle { expires: true, ..base },
        ("", "Namespace") => Lifecycle { spec_finalizers: true, ..base },
        // Kubelets report a node's status when they register it.
        ("", "Node") => Lifecycle { keeps_status: true, ..base },
        ("", "ReplicationController") | ("batch", "Job") => Lifecycle { orphans_by_default: true, ..base },
        ("", "Service") => Lifecycle { allocates_ips_and_ports: true, is_cached_by_proxies: true, ..base },
        // A CRD's custom resources are deleted before it.
        ("apiextensions.k8s.io", "CustomResourceDefinition") => {
            Lifecycle { cleanup: Some(crate::crd::CLEANUP_FINALIZER), ..base }
        }
        ("apps", "Deployment") => Lifecycle { generation_metadata_field: Some("annotations"), ..base },
        ("discovery.k8s.io", "EndpointSlice") => {
            Lifecycle { is_cached_by_proxies: true, generation_metadata_field: Some("labels"), ..base }
        }
        _ => base,
    }
}

fn contains(table: KindsByGroup, group: &str, kind: &str) -> bool {
    table.iter().any(|(listed, kinds)| *listed == group && kinds.contains(&kind))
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
