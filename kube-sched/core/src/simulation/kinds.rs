//! The table of kinds that a simulation reads.

use super::load::Loader;
use super::objects::Object;
use crate::Error;

/// A kind of object, and the function that loads one into a simulation.
#[derive(Debug)]
pub(super) struct Kind {
    pub(super) api_version: &'static str,
    pub(super) name: &'static str,
    pub(super) plural: &'static str,
    pub(super) load: fn(&mut Loader, &Object) -> Result<(), Error>,
}

macro_rules! kinds {
    ($($version:literal $name:ident $plural:ident => $load:expr),+ $(,)?) => {
        /// The kinds in loading order: classes and selectors, nodes, pods, and then what depends on pods.
        pub(super) static KINDS: &[Kind] = &[
            $(Kind { api_version: $version, name: stringify!($name), plural: stringify!($plural), load: $load }),+
        ];
    };
}

/// A loader that decodes the object and passes it to a method of one of the `Loader`'s parts.
macro_rules! store {
    ($part:ident . $method:ident) => {
        |loader, object| object.decode().map(|decoded| loader.$part().$method(decoded))
    };
}

/// A loader for a kind that is not modelled.
macro_rules! warn {
    ($cause:literal) => {
        |loader, object| {
            loader.warn($cause, &object.name);
            Ok(())
        }
    };
}

/// A loader that warns unless a control plane reads the object.
macro_rules! for_admission {
    ($cause:literal) => {
        |loader, object| loader.for_admission($cause, object)
    };
}

kinds! {
    "v1" Namespace namespaces => Loader::namespace,
    "v1" Service services => Loader::service,
    "v1" LimitRange limitranges => store!(admission.upsert_limit_range),
    "scheduling.k8s.io/v1" PriorityClass priorityclasses => store!(admission.upsert_priority_class),
    "node.k8s.io/v1" RuntimeClass runtimeclasses => store!(admission.upsert_runtime_class),
    "storage.k8s.io/v1" StorageClass storageclasses => store!(storage.upsert_class),
    "storage.k8s.io/v1" CSINode csinodes => store!(storage.upsert_csi_node),
    "storage.k8s.io/v1" CSIDriver csidrivers => store!(storage.upsert_csi_driver),
    "storage.k8s.io/v1" CSIStorageCapacity csistoragecapacities => store!(storage.upsert_capacity),
    "v1" PersistentVolume persistentvolumes => Loader::volume,
    "v1" PersistentVolumeClaim persistentvolumeclaims => store!(storage.upsert_claim),
    "resource.k8s.io/v1" DeviceClass deviceclasses => store!(devices.upsert_class),
    "resource.k8s.io/v1" DeviceTaintRule devicetaintrules => Loader::taint_rule,
    "resource.k8s.io/v1" ResourceSlice resourceslices => Loader::slice,
    "resource.k8s.io/v1" ResourceClaim resourceclaims => store!(simulation.store_device_claim),
    "resource.k8s.io/v1" ResourceClaimTemplate resourceclaimtemplates => Loader::claim_template,
    "v1" Node nodes => Loader::node,
    "apps/v1" DaemonSet daemonsets => Loader::workload,
    "apps/v1" StatefulSet statefulsets => Loader::workload,
    "apps/v1" Deployment deployments => Loader::workload,
    "apps/v1" ReplicaSet replicasets => Loader::workload,
    "v1" ReplicationController replicationcontrollers => Loader::workload,
    "batch/v1" Job jobs => Loader::workload,
    "v1" Pod pods => Loader::pod,
    "policy/v1" PodDisruptionBudget poddisruptionbudgets => Loader::budget,
    "batch/v1" CronJob cronjobs => warn!("future runs of CronJobs are not counted"),
    "v1" ResourceQuota resourcequotas => for_admission!("ResourceQuotas are not enforced"),
    "autoscaling/v2" HorizontalPodAutoscaler horizontalpodautoscalers => warn!("HorizontalPodAutoscalers do not scale"),
    "scheduling.k8s.io/v1alpha1" Workload workloads => warn!("the pods of gangs are placed one by one"),
    "admissionregistration.k8s.io/v1" MutatingWebhookConfiguration mutatingwebhookconfigurations
        => warn!("mutating webhooks are not called for new pods"),
    "admissionregistration.k8s.io/v1" ValidatingWebhookConfiguration validatingwebhookconfigurations
        => Loader::validating_webhook,
    "admissionregistration.k8s.io/v1" ValidatingAdmissionPolicy validatingadmissionpolicies => |_, _| Ok(()),
    "admissionregistration.k8s.io/v1" ValidatingAdmissionPolicyBinding validatingadmissionpolicybindings
        => for_admission!("admission policies are not enforced"),
    "admissionregistration.k8s.io/v1" MutatingAdmissionPolicy mutatingadmissionpolicies => |_, _| Ok(()),
    "admissionregistration.k8s.io/v1" MutatingAdmissionPolicyBinding mutatingadmissionpolicybindings
        => for_admission!("admission policies are not enforced"),
    "v1" ServiceAccount serviceaccounts => |_, _| Ok(()),
    "apps/v1" ControllerRevision controllerrevisions => |_, _| Ok(()),
}

impl Kind {
    pub(super) fn has_pod_template(&self) -> bool {
        (matches!(self.api_version, "apps/v1" | "batch/v1") && self.name != "ControllerRevision")
            || matches!(self.name, "Pod" | "ReplicationController")
    }

    pub(super) fn is_namespaced(&self) -> bool {
        let is_cluster_scoped = self.name.ends_with("Class")
            || self.api_version.starts_with("admissionregistration.")
            || matches!(
                self.name,
                "Namespace"
                    | "Node"
                    | "PersistentVolume"
                    | "CSINode"
                    | "CSIDriver"
                    | "ResourceSlice"
                    | "DeviceTaintRule"
            );
        !is_cluster_scoped
    }

    /// Whether a stored object has an assignment or a capacity that applying its manifest would keep.
    pub(super) fn has_assigned_state(&self) -> bool {
        matches!(self.name, "Node" | "Pod" | "PersistentVolume" | "PersistentVolumeClaim" | "ResourceClaim")
    }
}
