//! Which kind has which checks.

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Object, Since, Text, Update, With};
use super::{
    Checks, Line, access, allocation, autoscaler, balancer, certificate, claim, classes, cluster_network,
    device, device_slice, endpoints, event, flow, job, job_status, network, network_policy, node, object,
    persistent, pod, pod_certificate, pod_level, pod_status, quota, ratchet, registration, resources,
    schedule, service, stateful, status, storage, strict_ip, trust_bundle, workload,
};
use crate::crd::check::{validate, validate_update};

/// The first word of the group, the kind, its lines, and those for updates of its status.
#[rustfmt::skip]
const KINDS: &[(&str, &str, &[Line], &[Line])] = &[
    ("", "ConfigMap", object::CONFIG_MAP, &[]),
    ("", "Endpoints", endpoints::ENDPOINTS, &[]),
    ("", "Event", event::COUNTED, &[]),
    ("", "LimitRange", &[("", Object(resources::limit_range))], &[]),
    ("", "Namespace", object::NAMESPACE, status::NAMESPACE),
    ("", "Node", node::NODE, node::STATUS),
    ("", "PersistentVolume", persistent::VOLUME, &[]),
    ("", "PersistentVolumeClaim", claim::CLAIM, status::CLAIM),
    ("", "Pod", pod::POD, pod_status::STATUS),
    ("", "PodTemplate", &[("template", With(pod::lone_template))], &[]),
    ("", "ReplicationController", &[("", Object(workload::replication_controller))], status::REPLICA_SET),
    ("", "ResourceQuota", quota::QUOTA, quota::STATUS),
    ("", "Secret", object::SECRET, &[]),
    ("", "Service", service::SERVICE, balancer::SERVICE),
    ("admissionregistration", "MutatingAdmissionPolicy", registration::MUTATING_POLICY, &[]),
    ("admissionregistration", "MutatingAdmissionPolicyBinding", registration::MUTATING_BINDING, &[]),
    ("admissionregistration", "MutatingWebhookConfiguration", registration::WEBHOOKS, &[]),
    ("admissionregistration", "ValidatingAdmissionPolicy", registration::POLICY, status::POLICY),
    ("admissionregistration", "ValidatingAdmissionPolicyBinding", registration::BINDING, &[]),
    ("admissionregistration", "ValidatingWebhookConfiguration", registration::WEBHOOKS, &[]),
    ("apiextensions", "CustomResourceDefinition", &[("", Object(validate)), ("", Update(validate_update))], &[]),
    ("apiregistration", "APIService", cluster_network::API_SERVICE, status::API_SERVICE),
    ("apps", "ControllerRevision", object::REVISION, &[]),
    ("apps", "DaemonSet", workload::DAEMON_SET, status::DAEMON_SET),
    ("apps", "Deployment", workload::DEPLOYMENT, status::DEPLOYMENT),
    ("apps", "ReplicaSet", workload::REPLICA_SET, status::REPLICA_SET),
    ("apps", "StatefulSet", stateful::STATEFUL_SET, status::STATEFUL_SET),
    ("autoscaling", "HorizontalPodAutoscaler", autoscaler::AUTOSCALER, status::AUTOSCALER),
    ("batch", "CronJob", schedule::CRON_JOB, &[]),
    ("batch", "Job", job::JOB, job_status::STATUS),
    ("certificates", "CertificateSigningRequest", certificate::REQUEST, &[("", Update(certificate::signed))]),
    ("certificates", "ClusterTrustBundle", trust_bundle::BUNDLE, &[]),
    ("certificates", "PodCertificateRequest", pod_certificate::REQUEST, pod_certificate::STATUS),
    ("coordination", "Lease", object::LEASE, &[]),
    ("discovery", "EndpointSlice", endpoints::SLICE, &[]),
    ("events", "Event", event::IN_SERIES, &[]),
    ("flowcontrol", "FlowSchema", flow::SCHEMA, status::FLOW),
    ("flowcontrol", "PriorityLevelConfiguration", flow::LEVEL, status::FLOW),
    ("networking", "IPAddress", cluster_network::ADDRESS, &[]),
    ("networking", "Ingress", network::INGRESS, balancer::INGRESS),
    ("networking", "IngressClass", network::INGRESS_CLASS, &[]),
    ("networking", "NetworkPolicy", network_policy::NETWORK_POLICY, &[]),
    ("networking", "ServiceCIDR", cluster_network::RANGES, &[]),
    ("node", "RuntimeClass", classes::RUNTIME, &[]),
    ("policy", "PodDisruptionBudget", &[("spec", With(classes::disruption_budget))], status::BUDGET),
    ("rbac", "ClusterRole", access::CLUSTER_ROLE, &[]),
    ("rbac", "ClusterRoleBinding", access::CLUSTER_ROLE_BINDING, &[]),
    ("rbac", "Role", access::ROLE, &[]),
    ("rbac", "RoleBinding", access::ROLE_BINDING, &[]),
    ("resource", "DeviceClass", device::CLASS, &[]),
    ("resource", "DeviceTaintRule", device_slice::TAINT_RULE, status::TAINT_RULE),
    ("resource", "ResourceClaim", device::CLAIM, allocation::STATUS),
    ("resource", "ResourceClaimTemplate", device::TEMPLATE, &[]),
    ("resource", "ResourceSlice", device_slice::SLICE, &[]),
    ("scheduling", "PriorityClass", classes::PRIORITY, &[]),
    ("storage", "CSIDriver", storage::DRIVER, &[]),
    ("storage", "CSINode", storage::NODE, &[]),
    ("storage", "CSIStorageCapacity", storage::CAPACITY, &[]),
    ("storage", "StorageClass", storage::CLASS, &[]),
    ("storage", "VolumeAttachment", storage::ATTACHMENT, storage::ATTACHED),
    ("storage", "VolumeAttributesClass", storage::ATTRIBUTES, &[]),
    ("storagemigration", "StorageVersionMigration", object::MIGRATION, status::MIGRATION),
];

/// Groups in which a finalizer needs no domain.
const ANY_FINALIZER: [&str; 6] =
    ["admissionregistration", "apiextensions", "apiregistration", "coordination", "node", "policy"];
const FINALIZERS: &[Line] = &[("metadata.finalizers[]", Text(object::finalizer))];

/// All checks of a kind.
#[derive(Debug)]
pub(in crate::kinds) struct Table {
    object: Checks,
    changes: Checks,
    status: Checks,
    status_changes: Checks,
}

impl Table {
    pub(in crate::kinds) const NONE: Self = Self {
        object: Checks::NONE,
        changes: Checks::NONE,
        status: Checks::NONE,
        status_changes: Checks::NONE,
    };

    pub(in crate::kinds) fn builtin(level: Level, group: &str, kind: &str) -> Self {
        let group = group.split('.').next().unwrap_or(group);
        let row = KINDS.iter().find(|row| (row.0, row.1) == (group, kind));
        let (lines, status) = row.map(|row| (row.2, row.3)).unwrap_or_default();
        let is_lax = ANY_FINALIZER.contains(&group) || (group, kind) == ("", "Event");
        let (ips, status_ips) = strict_ip::lines(kind);
        let mut lines =
            [if is_lax { &[] } else { FINALIZERS }, lines, &[("", Since(Level::V1_36, ips))]].concat();
        lines.extend(pod_level::line(group, kind));
        let status = [status, &[("", Since(Level::V1_36, status_ips))]].concat();
        Self {
            object: Checks::at(level, &lines),
            changes: Checks::of_changes(level, &lines),
            status: Checks::at(level, &status),
            status_changes: Checks::of_changes(level, &status),
        }
    }

    /// What is wrong with an object as it stands.
    pub(in crate::kinds) fn object(&self, object: &Value) -> Vec<FieldError> {
        self.object.of(object, &Value::Null).0
    }

    /// What is wrong with the differences between two objects.
    pub(in crate::kinds) fn changes(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        self.changes.of(new, old).0
    }

    /// What is wrong with a new status, and was not with the old one.
    pub(in crate::kinds) fn status(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut found = self.status.of(new, &Value::Null).0;
        if !found.is_empty() {
            found = ratchet::beyond((new, found), (old, self.status.of(old, &Value::Null).0));
        }
        found.extend(self.status_changes.of(new, old).0);
        found
    }
}
