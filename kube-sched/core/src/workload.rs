//! The alpha Workload API of Kubernetes 1.35, which the `k8s-openapi` types of later versions lack.

use k8s_openapi::api::core::v1::Pod;

use crate::pod::PodInfo;

k8s_openapi::k8s_if_1_35! {
    pub(crate) use k8s_openapi::api::core::v1::WorkloadReference;
    pub use k8s_openapi::api::scheduling::v1alpha1::{PodGroupPolicy, Workload};

    pub(crate) fn reference(pod: &PodInfo) -> Option<WorkloadReference> {
        pod.spec()?.workload_ref.clone()
    }

    /// Does nothing, because the Pod type has the field.
    pub fn preserve_workload_ref(_: &mut Pod, _: &str) {}
}

k8s_openapi::k8s_if_ge_1_36! {
    use crate::pod::WORKLOAD_REF_ANNOTATION;

    /// A pod's `spec.workloadRef`.
    #[derive(Debug, Clone, PartialEq, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub(crate) struct WorkloadReference {
        pub(crate) name: String,
        pub(crate) pod_group: String,
        pub(crate) pod_group_replica_key: Option<String>,
    }

    /// A Workload of `scheduling.k8s.io/v1alpha1`, reduced to the fields that the scheduler reads.
    #[derive(Debug, Clone, serde::Deserialize)]
    pub struct Workload {
        pub(crate) metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta,
        pub(crate) spec: WorkloadSpec,
    }

    #[derive(Debug, Clone, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub(crate) struct WorkloadSpec {
        #[serde(default)]
        pub(crate) pod_groups: Vec<PodGroup>,
    }

    #[derive(Debug, Clone, serde::Deserialize)]
    pub(crate) struct PodGroup {
        pub(crate) name: String,
        pub(crate) policy: PodGroupPolicy,
    }

    /// The scheduling policy of a pod group.
    #[derive(Debug, Clone, serde::Deserialize)]
    pub struct PodGroupPolicy {
        pub(crate) gang: Option<GangSchedulingPolicy>,
    }

    #[derive(Debug, Clone, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub(crate) struct GangSchedulingPolicy {
        pub(crate) min_count: i32,
    }

    pub(crate) fn reference(pod: &PodInfo) -> Option<WorkloadReference> {
        serde_json::from_str(pod.annotations.as_ref()?.get(WORKLOAD_REF_ANNOTATION)?).ok()
    }

    /// Copies `spec.workloadRef` from the pod's JSON into an annotation, because decoding drops the field.
    pub fn preserve_workload_ref(pod: &mut Pod, text: &str) {
        // Few pods have the field, so most are not parsed a second time.
        if !text.contains("\"workloadRef\"") {
            return;
        }
        if let Ok(whole) = serde_json::from_str::<serde_json::Value>(text)
            && let Some(reference) = whole.pointer("/spec/workloadRef")
        {
            let annotations = pod.metadata.annotations.get_or_insert_default();
            annotations.insert(WORKLOAD_REF_ANNOTATION.to_owned(), reference.to_string());
        }
    }
}
