//! Fields of a `KubeletConfiguration` that say nothing new to this kubelet: those without an effect, and those of which it can keep to one value only.

use serde_json::{Value, json};

/// Fields without an effect, each with the reason.
const IDLE: &[(&str, &str)] = &[
    ("cgroupsPerQOS", CGROUPS),
    ("configMapAndSecretChangeDetectionStrategy", "ConfigMaps and Secrets are watched"),
    ("containerLogMaxWorkers", "logs are rotated one after the other"),
    ("contentType", CLIENT),
    ("cpuManagerPolicyOptions", CPUS),
    ("cpuManagerReconcilePeriod", CPUS),
    ("crashLoopBackOff", "containers that crash wait for 5 min at most"),
    ("enableContentionProfiling", PROFILING),
    ("enableDebugFlagsHandler", PROFILING),
    ("enableProfilingHandler", PROFILING),
    ("enableSystemLogQuery", "/logs serves files, not the journal"),
    ("eventBurst", CLIENT),
    ("eventRecordQPS", CLIENT),
    ("evictionMinimumReclaim", "pods go one after the other, until there is enough"),
    ("failSwapOn", "swap is no reason not to start, and no container gets any"),
    ("featureGates", "there are no features to turn on or off"),
    ("hairpinMode", NETWORK),
    ("healthzBindAddress", HEALTH),
    ("healthzPort", HEALTH),
    ("httpCheckFrequency", "static pods come from a folder"),
    ("imageMaximumGCAge", "unused images are removed when the disk fills"),
    ("iptablesDropBit", NETWORK),
    ("iptablesMasqueradeBit", NETWORK),
    ("kernelMemcgNotification", "memory is looked at as often as the node's status"),
    ("kubeAPIBurst", CLIENT),
    ("kubeAPIQPS", CLIENT),
    ("kubeletCgroups", PROCESS),
    ("localStorageCapacityIsolation", "limits of local storage always hold"),
    ("logging", "logs are lines of text on stderr, chosen by --v or RUST_LOG"),
    ("makeIPTablesUtilChains", NETWORK),
    ("maxOpenFiles", PROCESS),
    ("maxParallelImagePulls", IMAGES),
    ("memoryThrottlingFactor", "containers are not slowed down before they reach their limit"),
    ("nodeStatusMaxImages", "the 50 largest images are told"),
    ("podCIDR", "the node's object says it"),
    ("preloadedImagesVerificationAllowlist", IMAGES),
    ("protectKernelDefaults", "the kernel's settings are left alone"),
    ("readOnlyPort", "there is no unencrypted port"),
    ("registryBurst", IMAGES),
    ("registryPullQPS", IMAGES),
    ("runtimeRequestTimeout", "the runtime's client has deadlines of its own"),
    ("serializeImagePulls", IMAGES),
    ("showHiddenMetricsForVersion", "there is one set of metrics"),
    ("staticPodURLHeader", "static pods come from a folder"),
    ("streamingConnectionIdleTimeout", "sessions last as long as both sides want"),
    ("systemCgroups", PROCESS),
    ("tlsCipherSuites", "TLS is 1.2 and 1.3 with rustls' ciphers"),
    ("topologyManagerPolicyOptions", CPUS),
    ("topologyManagerScope", CPUS),
    ("tracing", "nothing is traced"),
    ("volumePluginDir", "volumes are of CSI drivers, of the API or local"),
    ("volumeStatsAggPeriod", "volumes are measured once a minute at most"),
];

const CGROUPS: &str = "each pod has a cgroup below that of its class";
const CLIENT: &str = "the client speaks JSON, and the server limits rates";
const CPUS: &str = "all pods share all CPUs";
const HEALTH: &str = "/healthz is served on the agent's port";
const IMAGES: &str = "images are pulled as soon as a pod needs them";
pub(super) const AUTHENTICATION: &str = "there is no anonymous access, and a TokenReview is kept for 2 min";
pub(super) const AUTHORIZATION: &str =
    "only Webhook lets others than the API server in, and its answers are kept for 5 min";
const NETWORK: &str = "the pod network and the service proxy see to it";
const PROCESS: &str = "whoever starts the process decides that";
const PROFILING: &str = "there is no profiler over HTTP";

/// Why a field has no effect, if there is such a field and it has none.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    IDLE.iter().find(|(known, _)| *known == name).map(|(_, reason)| *reason)
}

/// Why the kubelet cannot keep to what a field says, if so.
pub(super) fn refusal(name: &str, value: &Value) -> Option<String> {
    let (values, reason) = kept(name)?;
    let is_kept = values.contains(value) || (is_nothing(value) && !value.is_boolean());
    (!is_kept).then(|| format!("invalid configuration: {name}: {value} is not supported: {reason}"))
}

/// Whether the kubelet can keep to some of a field's values.
pub(super) fn is_kept(name: &str) -> bool {
    kept(name).is_some()
}

/// The values that the kubelet can keep to, with the reason; `None` for other fields.
fn kept(name: &str) -> Option<(Vec<Value>, &'static str)> {
    let (values, reason) = match name {
        "cpuCFSQuota" => (json!([true]), "limits of CPU always hold"),
        "cpuCFSQuotaPeriod" => (json!(["100ms"]), "the period of CPU limits is the kernel's"),
        "cpuManagerPolicy" => (json!(["none"]), CPUS),
        "enableControllerAttachDetach" => (json!([true]), "a controller attaches volumes"),
        "enableDebuggingHandlers" => (json!([true]), "logs and commands are always served"),
        "failCgroupV1" => (json!([false]), "both versions of cgroups do"),
        "imagePullCredentialsVerificationPolicy" => {
            (json!(["NeverVerify"]), "whoever may run pods here may use the images that are here")
        }
        "memoryManagerPolicy" => (json!(["None"]), "all pods share all memory"),
        "memorySwap" => (json!([{"swapBehavior": "NoSwap"}]), "containers get no swap"),
        "registerNode" => (json!([true]), "an agent speaks for a node"),
        "tlsMinVersion" => {
            (json!(["VersionTLS10", "VersionTLS11", "VersionTLS12"]), "TLS 1.2 is always spoken")
        }
        "topologyManagerPolicy" => (json!(["none", "best-effort"]), CPUS),
        "userNamespaces" => (json!([{"idsPerPod": 65536}]), "a pod has 65536 IDs"),
        "kubeReservedCgroup" | "systemReservedCgroup" => {
            (json!([]), "no limits are set for others than pods")
        }
        "podsPerCore" => (json!([]), "maxPods says how many there may be"),
        "qosReserved" | "reservedMemory" | "reservedSystemCPUs" => {
            (json!([]), "kubeReserved and systemReserved are kept back")
        }
        "runOnce" => (json!([false]), "an agent goes on until it is ended"),
        "staticPodURL" => (json!([]), "static pods come from a folder"),
        _ => return None,
    };
    Some((values.as_array().cloned().unwrap_or_default(), reason))
}

/// Whether a field says nothing: it is empty, zero or off, as kubeadm writes those that it leaves to the kubelet.
pub(super) fn is_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "0" | "0s"),
        Value::Array(list) => list.iter().all(is_nothing),
        Value::Object(fields) => fields.values().all(is_nothing),
    }
}
