//! The table of kinds that a simulation reads.

use super::load::Loader;
use super::objects::Object;
use crate::Error;

type LoadFn = fn(&mut Loader, &Object) -> Result<(), Error>;

/// A kind of object, and the function that loads one into a simulation.
#[derive(Debug)]
pub(super) struct Kind {
    pub(super) api_version: &'static str,
    pub(super) name: &'static str,
    pub(super) plural: &'static str,
    pub(super) is_namespaced: bool,
    /// Whether an object is a pod, or has the template of one.
    pub(super) has_pod_template: bool,
    /// Whether a stored object has an assignment or a capacity that applying its manifest would keep.
    pub(super) has_assigned_state: bool,
    pub(super) load: LoadFn,
}

impl Kind {
    const fn namespaced(
        api_version: &'static str,
        name: &'static str,
        plural: &'static str,
        load: LoadFn,
    ) -> Self {
        Self {
            api_version,
            name,
            plural,
            is_namespaced: true,
            has_pod_template: false,
            has_assigned_state: false,
            load,
        }
    }

    const fn cluster_scoped(
        api_version: &'static str,
        name: &'static str,
        plural: &'static str,
        load: LoadFn,
    ) -> Self {
        Self { is_namespaced: false, ..Self::namespaced(api_version, name, plural, load) }
    }

    const fn with_pod_template(self) -> Self {
        Self { has_pod_template: true, ..self }
    }

    const fn with_assigned_state(self) -> Self {
        Self { has_assigned_state: true, ..self }
    }
}

const ADMISSION: &str = "admissionregistration.k8s.io/v1";
const RESOURCE: &str = "resource.k8s.io/v1";
const STORAGE: &str = "storage.k8s.io/v1";

/// The kinds in loading order: classes and selectors, nodes, pods, and then what depends on pods.
pub(super) static KINDS: &[Kind] = &[
    // Selectors and classes.
    Kind::cluster_scoped("v1", "Namespace", "namespaces", Loader::namespace),
    Kind::namespaced("v1", "Service", "services", Loader::service),
    Kind::namespaced("v1", "LimitRange", "limitranges", |loader, object| {
        object.decode().map(|range| loader.admission().upsert_limit_range(range))
    }),
    Kind::cluster_scoped("scheduling.k8s.io/v1", "PriorityClass", "priorityclasses", |loader, object| {
        object.decode().map(|class| loader.admission().upsert_priority_class(class))
    }),
    Kind::cluster_scoped("node.k8s.io/v1", "RuntimeClass", "runtimeclasses", |loader, object| {
        object.decode().map(|class| loader.admission().upsert_runtime_class(class))
    }),
    // Volumes.
    Kind::cluster_scoped(STORAGE, "StorageClass", "storageclasses", |loader, object| {
        object.decode().map(|class| loader.storage().upsert_class(class))
    }),
    Kind::cluster_scoped(STORAGE, "CSINode", "csinodes", |loader, object| {
        object.decode().map(|node| loader.storage().upsert_csi_node(node))
    }),
    Kind::cluster_scoped(STORAGE, "CSIDriver", "csidrivers", |loader, object| {
        object.decode().map(|driver| loader.storage().upsert_csi_driver(driver))
    }),
    Kind::namespaced(STORAGE, "CSIStorageCapacity", "csistoragecapacities", |loader, object| {
        object.decode().map(|capacity| loader.storage().upsert_capacity(capacity))
    }),
    Kind::cluster_scoped("v1", "PersistentVolume", "persistentvolumes", Loader::volume).with_assigned_state(),
    Kind::namespaced("v1", "PersistentVolumeClaim", "persistentvolumeclaims", |loader, object| {
        object.decode().map(|claim| loader.storage().upsert_claim(claim))
    })
    .with_assigned_state(),
    // Devices.
    Kind::cluster_scoped(RESOURCE, "DeviceClass", "deviceclasses", |loader, object| {
        object.decode().map(|class| loader.devices().upsert_class(class))
    }),
    Kind::cluster_scoped(RESOURCE, "DeviceTaintRule", "devicetaintrules", Loader::taint_rule),
    Kind::cluster_scoped(RESOURCE, "ResourceSlice", "resourceslices", Loader::slice),
    Kind::namespaced(RESOURCE, "ResourceClaim", "resourceclaims", |loader, object| {
        object.decode().map(|claim| loader.simulation().store_device_claim(claim))
    })
    .with_assigned_state(),
    Kind::namespaced(RESOURCE, "ResourceClaimTemplate", "resourceclaimtemplates", Loader::claim_template),
    // Nodes and pods.
    Kind::cluster_scoped("v1", "Node", "nodes", Loader::node).with_assigned_state(),
    Kind::namespaced("apps/v1", "DaemonSet", "daemonsets", Loader::workload).with_pod_template(),
    Kind::namespaced("apps/v1", "StatefulSet", "statefulsets", Loader::workload).with_pod_template(),
    Kind::namespaced("apps/v1", "Deployment", "deployments", Loader::workload).with_pod_template(),
    Kind::namespaced("apps/v1", "ReplicaSet", "replicasets", Loader::workload).with_pod_template(),
    Kind::namespaced("v1", "ReplicationController", "replicationcontrollers", Loader::workload)
        .with_pod_template(),
    Kind::namespaced("batch/v1", "Job", "jobs", Loader::workload).with_pod_template(),
    Kind::namespaced("v1", "Pod", "pods", Loader::pod).with_pod_template().with_assigned_state(),
    Kind::namespaced("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets", Loader::budget),
    // What a simulation does not model, or only with a control plane.
    Kind::namespaced("batch/v1", "CronJob", "cronjobs", |loader, object| {
        loader.unmodelled("future runs of CronJobs are not counted", object)
    })
    .with_pod_template(),
    Kind::namespaced("v1", "ResourceQuota", "resourcequotas", |loader, object| {
        loader.for_admission("ResourceQuotas are not enforced", object)
    }),
    Kind::namespaced(
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        "horizontalpodautoscalers",
        |loader, object| loader.unmodelled("HorizontalPodAutoscalers do not scale", object),
    ),
    Kind::namespaced("scheduling.k8s.io/v1alpha1", "Workload", "workloads", |loader, object| {
        loader.unmodelled("the pods of gangs are placed one by one", object)
    }),
    Kind::cluster_scoped(
        ADMISSION,
        "MutatingWebhookConfiguration",
        "mutatingwebhookconfigurations",
        |loader, object| loader.unmodelled("mutating webhooks are not called for new pods", object),
    ),
    Kind::cluster_scoped(
        ADMISSION,
        "ValidatingWebhookConfiguration",
        "validatingwebhookconfigurations",
        Loader::validating_webhook,
    ),
    Kind::cluster_scoped(
        ADMISSION,
        "ValidatingAdmissionPolicy",
        "validatingadmissionpolicies",
        for_control_plane,
    ),
    Kind::cluster_scoped(
        ADMISSION,
        "ValidatingAdmissionPolicyBinding",
        "validatingadmissionpolicybindings",
        policy_binding,
    ),
    Kind::cluster_scoped(
        ADMISSION,
        "MutatingAdmissionPolicy",
        "mutatingadmissionpolicies",
        for_control_plane,
    ),
    Kind::cluster_scoped(
        ADMISSION,
        "MutatingAdmissionPolicyBinding",
        "mutatingadmissionpolicybindings",
        policy_binding,
    ),
    Kind::namespaced("v1", "ServiceAccount", "serviceaccounts", for_control_plane),
    Kind::namespaced("apps/v1", "ControllerRevision", "controllerrevisions", for_control_plane),
];

fn policy_binding(loader: &mut Loader, binding: &Object) -> Result<(), Error> {
    loader.for_admission("admission policies are not enforced", binding)
}

/// Skips an object that is collected only so that a control plane can read it.
fn for_control_plane(_: &mut Loader, _: &Object) -> Result<(), Error> {
    Ok(())
}
