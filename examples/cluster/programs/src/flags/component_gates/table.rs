//! The feature gates that guard no API field, are on by default, and can be turned off in some version from 1.35 to
//! 1.37, with what turning them off does here.

use super::Component::{self, ControllerManager, Kubelet, Proxy, Scheduler};
use Effect::{Honored, Nothing, Overrides, StaysOn};

/// A feature gate of one or more components.
pub(super) struct Gate {
    pub(super) name: &'static str,
    /// The components that have the gate upstream.
    pub(super) components: &'static [Component],
    pub(super) effect: Effect,
}

/// The effect of disabling a feature gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// The component reads the gate.
    Honored,
    /// The kubelet's configuration gets these fields, as a JSON object. `null` removes a field.
    Overrides(&'static str),
    /// The gate is ignored with a warning, for this reason.
    Nothing(&'static str),
    /// The feature stays on. Only turning it off gets a warning, with this reason or advice.
    StaysOn(&'static str),
}

const ALL: &[Component] = &[ControllerManager, Kubelet, Proxy, Scheduler];
const INTERNAL: Effect = Nothing("it switches a detail of upstream's implementation");
const IN_API_SERVER: Effect = Nothing("set it on the API server, which then refuses what needs it");
const ALWAYS: Effect = StaysOn("the feature is always on here");
const VERSIONED: Effect = Nothing("the feature follows the cluster's emulated version");

const fn gate(name: &'static str, components: &'static [Component], effect: Effect) -> Gate {
    Gate { name, components, effect }
}

pub(super) const GATES: &[Gate] = &[
    // All components
    gate("ComponentFlagz", ALL, Honored),
    gate("ComponentStatusz", ALL, Honored),
    gate("NativeHistograms", ALL, Honored),
    gate("AtomicFIFO", ALL, INTERNAL),
    gate("InOrderInformersBatchProcess", ALL, INTERNAL),
    gate("UnlockWhileProcessingFIFO", ALL, INTERNAL),
    gate("WatchListClient", ALL, INTERNAL),
    // kube-controller-manager
    gate("HPAGeneration", &[ControllerManager], ALWAYS),
    gate("HPAOptimizedSelectorStore", &[ControllerManager], INTERNAL),
    gate("HPAScaleToZero", &[ControllerManager], IN_API_SERVER),
    gate("MutableSchedulingDirectivesForSuspendedJobs", &[ControllerManager], IN_API_SERVER),
    gate("NodeControllerLeaseCircuitBreaker", &[ControllerManager], VERSIONED),
    gate("PersistentVolumeClaimUnusedSinceTime", &[ControllerManager], VERSIONED),
    gate("PodDeletionCost", &[ControllerManager], ALWAYS),
    gate("StaleControllerConsistencyDaemonSet", &[ControllerManager], INTERNAL),
    gate("StaleControllerConsistencyHPA", &[ControllerManager], INTERNAL),
    gate("StaleControllerConsistencyJob", &[ControllerManager], INTERNAL),
    gate("StaleControllerConsistencyReplicaSet", &[ControllerManager], INTERNAL),
    gate("StaleControllerConsistencyStatefulSet", &[ControllerManager], INTERNAL),
    gate("StatefulSetSemanticRevisionComparison", &[ControllerManager], INTERNAL),
    gate("VolumeAttributesClass", &[ControllerManager, Scheduler], ALWAYS),
    // kube-scheduler
    gate("DRADeviceTaints", &[Scheduler], Honored),
    gate("DRAPartitionableDevices", &[Scheduler], Honored),
    gate("DRASchedulerFilterTimeout", &[Scheduler], Honored),
    gate("MatchLabelKeysInPodTopologySpread", &[Scheduler], ALWAYS),
    gate("NominatedNodeNameForExpectation", &[Scheduler], Honored),
    gate("OpportunisticBatching", &[Scheduler], INTERNAL),
    gate("SchedulerAsyncPreemption", &[Scheduler], INTERNAL),
    gate("SchedulerPopFromBackoffQ", &[Scheduler], INTERNAL),
    gate("StorageCapacityScoring", &[Scheduler], VERSIONED),
    // kube-proxy
    gate("AllowServiceExternalIPs", &[Proxy], Honored),
    gate("NFTablesNetlink", &[Proxy], INTERNAL),
    // kubelet
    gate(
        "CPUManagerPolicyBetaOptions",
        &[Kubelet],
        StaysOn("leave the options out of cpuManagerPolicyOptions instead"),
    ),
    gate(
        "ContainerCheckpoint",
        &[Kubelet],
        StaysOn("withhold the permission to create nodes/checkpoint instead"),
    ),
    gate("CustomCPUCFSQuotaPeriod", &[Kubelet], Overrides(r#"{"cpuCFSQuotaPeriod": null}"#)),
    gate("DisableCPUQuotaWithExclusiveCPUs", &[Kubelet], ALWAYS),
    gate("DisableNodeKubeProxyVersion", &[Kubelet], ALWAYS),
    gate("ExtendWebSocketsToKubelet", &[Kubelet], INTERNAL),
    gate(
        "GracefulNodeShutdown",
        &[Kubelet],
        Overrides(
            r#"{"shutdownGracePeriod": "0s", "shutdownGracePeriodCriticalPods": "0s", "shutdownGracePeriodByPodPriority": null}"#,
        ),
    ),
    gate(
        "GracefulNodeShutdownBasedOnPodPriority",
        &[Kubelet],
        Overrides(r#"{"shutdownGracePeriodByPodPriority": null}"#),
    ),
    gate("HugepageAwareEviction", &[Kubelet], ALWAYS),
    gate("InPlacePodVerticalScalingInitContainers", &[Kubelet], VERSIONED),
    gate("KubeletCrashLoopBackOffMax", &[Kubelet], Overrides(r#"{"crashLoopBackOff": null}"#)),
    gate(
        "KubeletEnsureSecretPulledImages",
        &[Kubelet],
        Overrides(
            r#"{"imagePullCredentialsVerificationPolicy": "NeverVerify", "preloadedImagesVerificationAllowlist": null}"#,
        ),
    ),
    gate("KubeletFineGrainedAuthz", &[Kubelet], ALWAYS),
    gate("KubeletPSI", &[Kubelet], ALWAYS),
    gate("KubeletPodResourcesGet", &[Kubelet], ALWAYS),
    gate("KubeletPodResourcesListUseActivePods", &[Kubelet], ALWAYS),
    gate("KubeletSeparateDiskGC", &[Kubelet], ALWAYS),
    gate(
        "KubeletServiceAccountTokenForCredentialProviders",
        &[Kubelet],
        StaysOn("leave tokenAttributes out of the providers instead"),
    ),
    gate(
        "MemoryQoS",
        &[Kubelet],
        Overrides(r#"{"memoryReservationPolicy": null, "memoryThrottlingFactor": null}"#),
    ),
    gate("NodeLogQuery", &[Kubelet], Overrides(r#"{"enableSystemLogQuery": null}"#)),
    gate("PLEGOnDemandRelist", &[Kubelet], INTERNAL),
    gate("PodLevelResourcesFixKubeletQOSClass", &[Kubelet], ALWAYS),
    gate("PodReadyToStartContainersCondition", &[Kubelet], ALWAYS),
    gate("PodsAPI", &[Kubelet], VERSIONED),
    gate("PreventStaticPodAPIReferences", &[Kubelet], ALWAYS),
    gate("ReloadKubeletClientCAFile", &[Kubelet], ALWAYS),
    gate("ReloadKubeletServerCertificateFile", &[Kubelet], ALWAYS),
    gate("RestartAllContainersOnContainerExits", &[Kubelet], IN_API_SERVER),
    gate("RotateKubeletServerCertificate", &[Kubelet], StaysOn("leave serverTLSBootstrap out instead")),
    gate("SELinuxMount", &[Kubelet], StaysOn("set seLinuxChangePolicy: Recursive in the pods instead")),
    gate(
        "TopologyManagerPolicyBetaOptions",
        &[Kubelet],
        StaysOn("leave the options out of topologyManagerPolicyOptions instead"),
    ),
];
