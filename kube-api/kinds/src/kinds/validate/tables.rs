//! Maps each built-in kind to its validation rules.

use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate::StrictIPCIDRValidation;
use kube_api_schema::gates::BehaviorGates;
use serde_json::Value;

use super::check::FieldConstraint::{Gated, Object, StrictFormat, Update, With};
use super::{
    CompiledFieldRules, FieldRule, allocation, autoscaler, certificate, classes, cluster_network, device,
    endpoints, event, flow_control, ingress, job, job_status, load_balancer, network_policy, node, object,
    persistent_volume, pod, pod_certificate, pod_status, pvc, quota, ratchet, rbac, registration,
    resource_slice, resources, schedule, service, stateful, status, storage, strict_ip, trust_bundle,
    versioned_pod_spec, workload,
};
use crate::crd::check::{validate, validate_update};

/// One row per kind: the first segment of its API group, its name, its object rules and its status rules.
#[rustfmt::skip]
const KINDS: &[(&str, &str, &[FieldRule], &[FieldRule])] = &[
    ("", "ConfigMap", object::CONFIG_MAP, &[]),
    ("", "Endpoints", endpoints::ENDPOINTS, &[]),
    ("", "Event", event::CORE_EVENT, &[]),
    ("", "LimitRange", &[("", Object(resources::limit_range))], &[]),
    ("", "Namespace", object::NAMESPACE, status::NAMESPACE),
    ("", "Node", node::NODE, node::STATUS),
    ("", "PersistentVolume", persistent_volume::PERSISTENT_VOLUME, &[]),
    ("", "PersistentVolumeClaim", pvc::CLAIM, status::CLAIM),
    ("", "Pod", pod::POD, pod_status::STATUS),
    ("", "PodTemplate", &[("template", With(pod::validate_standalone_template))], &[]),
    ("", "ReplicationController", &[("", Object(workload::validate_replication_controller))], status::REPLICA_SET),
    ("", "ResourceQuota", quota::QUOTA, quota::STATUS),
    ("", "Secret", object::SECRET, &[]),
    ("", "Service", service::SERVICE, load_balancer::SERVICE),
    ("admissionregistration", "MutatingAdmissionPolicy", registration::MUTATING_POLICY, &[]),
    ("admissionregistration", "MutatingAdmissionPolicyBinding", registration::MUTATING_BINDING, &[]),
    ("admissionregistration", "MutatingWebhookConfiguration", registration::WEBHOOKS, &[]),
    ("admissionregistration", "ValidatingAdmissionPolicy", registration::POLICY, status::POLICY),
    ("admissionregistration", "ValidatingAdmissionPolicyBinding", registration::BINDING, &[]),
    ("admissionregistration", "ValidatingWebhookConfiguration", registration::WEBHOOKS, &[]),
    ("apiextensions", "CustomResourceDefinition", &[("", Object(validate)), ("", Update(validate_update))], &[]),
    ("apiregistration", "APIService", cluster_network::API_SERVICE, status::API_SERVICE),
    ("apps", "ControllerRevision", object::CONTROLLER_REVISION, &[]),
    ("apps", "DaemonSet", workload::DAEMON_SET, status::DAEMON_SET),
    ("apps", "Deployment", workload::DEPLOYMENT, status::DEPLOYMENT),
    ("apps", "ReplicaSet", workload::REPLICA_SET, status::REPLICA_SET),
    ("apps", "StatefulSet", stateful::STATEFUL_SET, status::STATEFUL_SET),
    ("autoscaling", "HorizontalPodAutoscaler", autoscaler::AUTOSCALER, status::AUTOSCALER),
    ("batch", "CronJob", schedule::CRON_JOB, &[]),
    ("batch", "Job", job::JOB, job_status::STATUS),
    ("certificates", "CertificateSigningRequest", certificate::SIGNING_REQUEST, &[("", Update(certificate::validate_status_update))]),
    ("certificates", "ClusterTrustBundle", trust_bundle::BUNDLE, &[]),
    ("certificates", "PodCertificateRequest", pod_certificate::REQUEST, pod_certificate::STATUS),
    ("coordination", "Lease", object::LEASE, &[]),
    ("discovery", "EndpointSlice", endpoints::SLICE, &[]),
    ("events", "Event", event::EVENTS_V1_EVENT, &[]),
    ("flowcontrol", "FlowSchema", flow_control::FLOW_SCHEMA, status::FLOW_CONTROL),
    ("flowcontrol", "PriorityLevelConfiguration", flow_control::PRIORITY_LEVEL, status::FLOW_CONTROL),
    ("networking", "IPAddress", cluster_network::IP_ADDRESS, &[]),
    ("networking", "Ingress", ingress::INGRESS, load_balancer::INGRESS),
    ("networking", "IngressClass", ingress::INGRESS_CLASS, &[]),
    ("networking", "NetworkPolicy", network_policy::NETWORK_POLICY, &[]),
    ("networking", "ServiceCIDR", cluster_network::SERVICE_CIDR, &[]),
    ("node", "RuntimeClass", classes::RUNTIME_CLASS, &[]),
    ("policy", "PodDisruptionBudget", &[("spec", With(classes::validate_disruption_budget))], status::DISRUPTION_BUDGET),
    ("rbac", "ClusterRole", rbac::CLUSTER_ROLE, &[]),
    ("rbac", "ClusterRoleBinding", rbac::CLUSTER_ROLE_BINDING, &[]),
    ("rbac", "Role", rbac::ROLE, &[]),
    ("rbac", "RoleBinding", rbac::ROLE_BINDING, &[]),
    ("resource", "DeviceClass", device::CLASS, &[]),
    ("resource", "DeviceTaintRule", resource_slice::TAINT_RULE, status::TAINT_RULE),
    ("resource", "ResourceClaim", device::CLAIM, allocation::STATUS),
    ("resource", "ResourceClaimTemplate", device::TEMPLATE, &[]),
    ("resource", "ResourceSlice", resource_slice::SLICE, &[]),
    ("scheduling", "PriorityClass", classes::PRIORITY_CLASS, &[]),
    ("storage", "CSIDriver", storage::CSI_DRIVER, &[]),
    ("storage", "CSINode", storage::CSI_NODE, &[]),
    ("storage", "CSIStorageCapacity", storage::CSI_STORAGE_CAPACITY, &[]),
    ("storage", "StorageClass", storage::STORAGE_CLASS, &[]),
    ("storage", "VolumeAttachment", storage::VOLUME_ATTACHMENT, storage::VOLUME_ATTACHMENT_STATUS),
    ("storage", "VolumeAttributesClass", storage::VOLUME_ATTRIBUTES_CLASS, &[]),
    ("storagemigration", "StorageVersionMigration", object::STORAGE_VERSION_MIGRATION, status::MIGRATION),
];

/// API groups in which finalizer names need no domain prefix.
const UNQUALIFIED_FINALIZER_GROUPS: [&str; 6] =
    ["admissionregistration", "apiextensions", "apiregistration", "coordination", "node", "policy"];
const FINALIZERS: &[FieldRule] = &[("metadata.finalizers[]", StrictFormat(object::finalizer_name_errors))];

/// The compiled validation rules of one kind.
#[derive(Debug)]
pub(in crate::kinds) struct KindValidator {
    object: CompiledFieldRules,
    changes: CompiledFieldRules,
    status: CompiledFieldRules,
    status_changes: CompiledFieldRules,
}

impl KindValidator {
    pub(in crate::kinds) const NONE: Self = Self {
        object: CompiledFieldRules::NONE,
        changes: CompiledFieldRules::NONE,
        status: CompiledFieldRules::NONE,
        status_changes: CompiledFieldRules::NONE,
    };

    /// Compiles the rules of a built-in kind for a Kubernetes version and its feature gates.
    pub(in crate::kinds) fn builtin(gates: BehaviorGates, group: &str, kind: &str) -> Self {
        let group = group.split('.').next().unwrap_or(group);
        let mut object: Vec<FieldRule> = Vec::new();
        let mut status: Vec<FieldRule> = Vec::new();

        let is_core_event = group.is_empty() && kind == "Event";
        if !UNQUALIFIED_FINALIZER_GROUPS.contains(&group) && !is_core_event {
            object.extend_from_slice(FINALIZERS);
        }

        for &(row_group, row_kind, object_rules, status_rules) in KINDS {
            if row_group == group && row_kind == kind {
                object.extend_from_slice(object_rules);
                status.extend_from_slice(status_rules);
                break;
            }
        }

        // The rules that depend on the version come last, so they do not move the other errors.
        object.push(("", Gated(StrictIPCIDRValidation, strict_ip::object_rules(kind), &[])));
        status.push(("", Gated(StrictIPCIDRValidation, strict_ip::status_rules(kind), &[])));
        if let Some(rule) = versioned_pod_spec::rule_for(group, kind) {
            object.push(rule);
        }

        Self {
            object: CompiledFieldRules::for_level(gates, &object),
            changes: CompiledFieldRules::for_update(gates, &object),
            status: CompiledFieldRules::for_level(gates, &status),
            status_changes: CompiledFieldRules::for_update(gates, &status),
        }
    }

    /// Validates an object on its own, without a previous version.
    pub(in crate::kinds) fn validate_object(&self, object: &Value) -> Vec<FieldError> {
        self.object.validate_object(object, &Value::Null).0
    }

    /// Whether an object is valid, except possibly in values that it has kept from `old`.
    pub(in crate::kinds) fn is_valid_where_changed(&self, new: &Value, old: &Value) -> bool {
        self.object.validate_object(new, old).0.is_empty()
    }

    /// Validates the changes from `old` to `new`, such as to immutable fields.
    pub(in crate::kinds) fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        self.changes.validate_object(new, old).0
    }

    /// Validates a status update, ignoring errors that the old status already had.
    pub(in crate::kinds) fn validate_status_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = self.status.validate_object(new, &Value::Null).0;
        if !errors.is_empty() {
            let old_errors = self.status.validate_object(old, &Value::Null).0;
            errors = ratchet::subtract_existing_errors((new, errors), (old, old_errors));
        }
        errors.extend(self.status_changes.validate_object(new, old).0);
        errors
    }
}
