//! Maps each built-in kind to its validation rules.

use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate::StrictIPCIDRValidation;
use kube_api_schema::gates::BehaviorGates;
use serde_json::Value;

use super::check::FieldConstraint::{Gated, Object, StrictFormat, Update, With};
use super::ratchet::ValidatedObject;
use super::{
    CompiledFieldRules, FieldRule, allocation, autoscaler, certificate, classes, cluster_network, device,
    endpoints, event, flow_control, ingress, job, job_status, load_balancer, network_policy, node, object,
    persistent_volume, pod, pod_certificate, pod_status, pvc, quota, ratchet, rbac, registration,
    resource_slice, resources, schedule, service, stateful, status, storage, strict_ip, trust_bundle,
    versioned_pod_spec, workload,
};
use crate::crd::check::{validate, validate_update};

/// The validation rules of one built-in kind, before they are compiled.
#[derive(Clone, Copy)]
struct KindFieldRules {
    /// The first label of the API group, such as `rbac`; empty for the core group.
    group: &'static str,
    kind: &'static str,
    /// The rules for writes to the main resource.
    object: &'static [FieldRule],
    /// The rules for writes to the `status` subresource.
    status: &'static [FieldRule],
}

impl KindFieldRules {
    const fn with_status(self, status: &'static [FieldRule]) -> Self {
        Self { status, ..self }
    }
}

const fn rules(group: &'static str, kind: &'static str, object: &'static [FieldRule]) -> KindFieldRules {
    KindFieldRules { group, kind, object, status: &[] }
}

const KINDS: &[KindFieldRules] = &[
    rules("", "ConfigMap", object::CONFIG_MAP),
    rules("", "Endpoints", endpoints::ENDPOINTS),
    rules("", "Event", event::CORE_EVENT),
    rules("", "LimitRange", LIMIT_RANGE),
    rules("", "Namespace", object::NAMESPACE).with_status(status::NAMESPACE),
    rules("", "Node", node::NODE).with_status(node::STATUS),
    rules("", "PersistentVolume", persistent_volume::PERSISTENT_VOLUME),
    rules("", "PersistentVolumeClaim", pvc::CLAIM).with_status(status::CLAIM),
    rules("", "Pod", pod::POD).with_status(pod_status::STATUS),
    rules("", "PodTemplate", POD_TEMPLATE),
    rules("", "ReplicationController", REPLICATION_CONTROLLER).with_status(status::REPLICA_SET),
    rules("", "ResourceQuota", quota::QUOTA).with_status(quota::STATUS),
    rules("", "Secret", object::SECRET),
    rules("", "Service", service::SERVICE).with_status(load_balancer::SERVICE),
    rules("admissionregistration", "MutatingAdmissionPolicy", registration::MUTATING_POLICY),
    rules("admissionregistration", "MutatingAdmissionPolicyBinding", registration::MUTATING_BINDING),
    rules("admissionregistration", "MutatingWebhookConfiguration", registration::WEBHOOKS),
    rules("admissionregistration", "ValidatingAdmissionPolicy", registration::POLICY)
        .with_status(status::POLICY),
    rules("admissionregistration", "ValidatingAdmissionPolicyBinding", registration::BINDING),
    rules("admissionregistration", "ValidatingWebhookConfiguration", registration::WEBHOOKS),
    rules("apiextensions", "CustomResourceDefinition", CRD),
    rules("apiregistration", "APIService", cluster_network::API_SERVICE).with_status(status::API_SERVICE),
    rules("apps", "ControllerRevision", object::CONTROLLER_REVISION),
    rules("apps", "DaemonSet", workload::DAEMON_SET).with_status(status::DAEMON_SET),
    rules("apps", "Deployment", workload::DEPLOYMENT).with_status(status::DEPLOYMENT),
    rules("apps", "ReplicaSet", workload::REPLICA_SET).with_status(status::REPLICA_SET),
    rules("apps", "StatefulSet", stateful::STATEFUL_SET).with_status(status::STATEFUL_SET),
    rules("autoscaling", "HorizontalPodAutoscaler", autoscaler::AUTOSCALER).with_status(status::AUTOSCALER),
    rules("batch", "CronJob", schedule::CRON_JOB),
    rules("batch", "Job", job::JOB).with_status(job_status::STATUS),
    rules("certificates", "CertificateSigningRequest", certificate::SIGNING_REQUEST).with_status(CSR_STATUS),
    rules("certificates", "ClusterTrustBundle", trust_bundle::BUNDLE),
    rules("certificates", "PodCertificateRequest", pod_certificate::REQUEST)
        .with_status(pod_certificate::STATUS),
    rules("coordination", "Lease", object::LEASE),
    rules("discovery", "EndpointSlice", endpoints::SLICE),
    rules("events", "Event", event::EVENTS_V1_EVENT),
    rules("flowcontrol", "FlowSchema", flow_control::FLOW_SCHEMA).with_status(status::FLOW_CONTROL),
    rules("flowcontrol", "PriorityLevelConfiguration", flow_control::PRIORITY_LEVEL)
        .with_status(status::FLOW_CONTROL),
    rules("networking", "IPAddress", cluster_network::IP_ADDRESS),
    rules("networking", "Ingress", ingress::INGRESS).with_status(load_balancer::INGRESS),
    rules("networking", "IngressClass", ingress::INGRESS_CLASS),
    rules("networking", "NetworkPolicy", network_policy::NETWORK_POLICY),
    rules("networking", "ServiceCIDR", cluster_network::SERVICE_CIDR),
    rules("node", "RuntimeClass", classes::RUNTIME_CLASS),
    rules("policy", "PodDisruptionBudget", DISRUPTION_BUDGET).with_status(status::DISRUPTION_BUDGET),
    rules("rbac", "ClusterRole", rbac::CLUSTER_ROLE),
    rules("rbac", "ClusterRoleBinding", rbac::CLUSTER_ROLE_BINDING),
    rules("rbac", "Role", rbac::ROLE),
    rules("rbac", "RoleBinding", rbac::ROLE_BINDING),
    rules("resource", "DeviceClass", device::CLASS),
    rules("resource", "DeviceTaintRule", resource_slice::TAINT_RULE).with_status(status::TAINT_RULE),
    rules("resource", "ResourceClaim", device::CLAIM).with_status(allocation::STATUS),
    rules("resource", "ResourceClaimTemplate", device::TEMPLATE),
    rules("resource", "ResourceSlice", resource_slice::SLICE),
    rules("scheduling", "PriorityClass", classes::PRIORITY_CLASS),
    rules("storage", "CSIDriver", storage::CSI_DRIVER),
    rules("storage", "CSINode", storage::CSI_NODE),
    rules("storage", "CSIStorageCapacity", storage::CSI_STORAGE_CAPACITY),
    rules("storage", "StorageClass", storage::STORAGE_CLASS),
    rules("storage", "VolumeAttachment", storage::VOLUME_ATTACHMENT)
        .with_status(storage::VOLUME_ATTACHMENT_STATUS),
    rules("storage", "VolumeAttributesClass", storage::VOLUME_ATTRIBUTES_CLASS),
    rules("storagemigration", "StorageVersionMigration", object::STORAGE_VERSION_MIGRATION)
        .with_status(status::MIGRATION),
];

const CRD: &[FieldRule] = &[("", Object(validate)), ("", Update(validate_update))];
const CSR_STATUS: &[FieldRule] = &[("", Update(certificate::validate_status_update))];
const DISRUPTION_BUDGET: &[FieldRule] = &[("spec", With(classes::validate_disruption_budget))];
const LIMIT_RANGE: &[FieldRule] = &[("", Object(resources::limit_range))];
const POD_TEMPLATE: &[FieldRule] = &[("template", With(pod::validate_standalone_template))];
const REPLICATION_CONTROLLER: &[FieldRule] = &[("", Object(workload::validate_replication_controller))];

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

        if let Some(row) = KINDS.iter().find(|row| row.group == group && row.kind == kind) {
            object.extend_from_slice(row.object);
            status.extend_from_slice(row.status);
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
            errors = ratchet::subtract_existing_errors(
                ValidatedObject { object: new, errors },
                ValidatedObject { object: old, errors: old_errors },
            );
        }
        errors.extend(self.status_changes.validate_object(new, old).0);
        errors
    }
}
