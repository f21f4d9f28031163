//! The feature gates that guard no API field, are on by default, and can be turned off in some version from 1.35 to
//! 1.37, with what turning them off does here.

use super::Component::{self, ControllerManager, Kubelet, Proxy, Scheduler};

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

use Effect::{Honored, Nothing, Overrides, StaysOn};

const ALL: &[Component] = &[ControllerManager, Kubelet, Proxy, Scheduler];
const INTERNAL: Effect = Nothing("it switches a detail of upstream's implementation");
const IN_API_SERVER: Effect = Nothing("set it on the API server, which then refuses what needs it");
const ALWAYS: Effect = StaysOn("the feature is always on here");
const VERSIONED: Effect = Nothing("the feature follows the cluster's emulated version");

/// Each gate's name, the components that have it, and the effect of disabling it.
#[rustfmt::skip]
pub(super) const GATES: &[(&str, &[Component], Effect)] = &[
    ("ComponentFlagz", ALL, Honored),
    ("ComponentStatusz", ALL, Honored),
    ("NativeHistograms", ALL, Honored),
    ("AtomicFIFO", ALL, INTERNAL),
    ("InOrderInformersBatchProcess", ALL, INTERNAL),
    ("UnlockWhileProcessingFIFO", ALL, INTERNAL),
    ("WatchListClient", ALL, INTERNAL),

    ("HPAGeneration", &[ControllerManager], ALWAYS),
    ("HPAOptimizedSelectorStore", &[ControllerManager], INTERNAL),
    ("HPAScaleToZero", &[ControllerManager], IN_API_SERVER),
    ("MutableSchedulingDirectivesForSuspendedJobs", &[ControllerManager], IN_API_SERVER),
    ("NodeControllerLeaseCircuitBreaker", &[ControllerManager], VERSIONED),
    ("PersistentVolumeClaimUnusedSinceTime", &[ControllerManager], VERSIONED),
    ("PodDeletionCost", &[ControllerManager], ALWAYS),
    ("StaleControllerConsistencyDaemonSet", &[ControllerManager], INTERNAL),
    ("StaleControllerConsistencyHPA", &[ControllerManager], INTERNAL),
    ("StaleControllerConsistencyJob", &[ControllerManager], INTERNAL),
    ("StaleControllerConsistencyReplicaSet", &[ControllerManager], INTERNAL),
    ("StaleControllerConsistencyStatefulSet", &[ControllerManager], INTERNAL),
    ("StatefulSetSemanticRevisionComparison", &[ControllerManager], INTERNAL),
    ("VolumeAttributesClass", &[ControllerManager, Scheduler], ALWAYS),

    ("DRADeviceTaints", &[Scheduler], Honored),
    ("DRAPartitionableDevices", &[Scheduler], Honored),
    ("DRASchedulerFilterTimeout", &[Scheduler], Honored),
    ("MatchLabelKeysInPodTopologySpread", &[Scheduler], ALWAYS),
    ("NominatedNodeNameForExpectation", &[Scheduler], Honored),
    ("OpportunisticBatching", &[Scheduler], INTERNAL),
    ("SchedulerAsyncPreemption", &[Scheduler], INTERNAL),
    ("SchedulerPopFromBackoffQ", &[Scheduler], INTERNAL),
    ("StorageCapacityScoring", &[Scheduler], VERSIONED),

    ("AllowServiceExternalIPs", &[Proxy], Honored),
    ("NFTablesNetlink", &[Proxy], INTERNAL),

    ("CPUManagerPolicyBetaOptions", &[Kubelet], StaysOn("leave the options out of cpuManagerPolicyOptions instead")),
    ("ContainerCheckpoint", &[Kubelet], StaysOn("withhold the permission to create nodes/checkpoint instead")),
    ("CustomCPUCFSQuotaPeriod", &[Kubelet], Overrides(r#"{"cpuCFSQuotaPeriod": null}"#)),
    ("DisableCPUQuotaWithExclusiveCPUs", &[Kubelet], ALWAYS),
    ("DisableNodeKubeProxyVersion", &[Kubelet], ALWAYS),
    ("ExtendWebSocketsToKubelet", &[Kubelet], INTERNAL),
    ("GracefulNodeShutdown", &[Kubelet], Overrides(
        r#"{"shutdownGracePeriod": "0s", "shutdownGracePeriodCriticalPods": "0s", "shutdownGracePeriodByPodPriority": null}"#,
    )),
    ("GracefulNodeShutdownBasedOnPodPriority", &[Kubelet], Overrides(r#"{"shutdownGracePeriodByPodPriority": null}"#)),
    ("HugepageAwareEviction", &[Kubelet], ALWAYS),
    ("InPlacePodVerticalScalingInitContainers", &[Kubelet], VERSIONED),
    ("KubeletCrashLoopBackOffMax", &[Kubelet], Overrides(r#"{"crashLoopBackOff": null}"#)),
    ("KubeletEnsureSecretPulledImages", &[Kubelet], Overrides(
        r#"{"imagePullCredentialsVerificationPolicy": "NeverVerify", "preloadedImagesVerificationAllowlist": null}"#,
    )),
    ("KubeletFineGrainedAuthz", &[Kubelet], ALWAYS),
    ("KubeletPSI", &[Kubelet], ALWAYS),
    ("KubeletPodResourcesGet", &[Kubelet], ALWAYS),
    ("KubeletPodResourcesListUseActivePods", &[Kubelet], ALWAYS),
    ("KubeletSeparateDiskGC", &[Kubelet], ALWAYS),
    ("KubeletServiceAccountTokenForCredentialProviders", &[Kubelet], StaysOn("leave tokenAttributes out of the providers instead")),
    ("MemoryQoS", &[Kubelet], Overrides(r#"{"memoryReservationPolicy": null, "memoryThrottlingFactor": null}"#)),
    ("NodeLogQuery", &[Kubelet], Overrides(r#"{"enableSystemLogQuery": null}"#)),
    ("PLEGOnDemandRelist", &[Kubelet], INTERNAL),
    ("PodLevelResourcesFixKubeletQOSClass", &[Kubelet], ALWAYS),
    ("PodReadyToStartContainersCondition", &[Kubelet], ALWAYS),
    ("PodsAPI", &[Kubelet], VERSIONED),
    ("PreventStaticPodAPIReferences", &[Kubelet], ALWAYS),
    ("ReloadKubeletClientCAFile", &[Kubelet], ALWAYS),
    ("ReloadKubeletServerCertificateFile", &[Kubelet], ALWAYS),
    ("RestartAllContainersOnContainerExits", &[Kubelet], IN_API_SERVER),
    ("RotateKubeletServerCertificate", &[Kubelet], StaysOn("leave serverTLSBootstrap out instead")),
    ("SELinuxMount", &[Kubelet], StaysOn("set seLinuxChangePolicy: Recursive in the pods instead")),
    ("TopologyManagerPolicyBetaOptions", &[Kubelet], StaysOn("leave the options out of topologyManagerPolicyOptions instead")),
];
