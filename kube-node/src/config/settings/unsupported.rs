//! `KubeletConfiguration` fields that are ignored, or that support only some values.

use serde_json::{Value, json};

use crate::{Error, Result};

/// The ignored fields, each with the reason.
const IGNORED_FIELDS: &[(&str, &str)] = &[
    ("cgroupsPerQOS", CGROUPS),
    ("configMapAndSecretChangeDetectionStrategy", "ConfigMaps and Secrets are watched"),
    ("containerLogMaxWorkers", "logs are rotated sequentially"),
    ("contentType", CLIENT),
    ("enableContentionProfiling", PROFILING),
    ("enableDebugFlagsHandler", PROFILING),
    ("enableProfilingHandler", PROFILING),
    ("eventBurst", CLIENT),
    ("eventRecordQPS", CLIENT),
    ("evictionMinimumReclaim", "pods are evicted one at a time until no threshold is met"),
    ("featureGates", "there are no feature gates"),
    ("hairpinMode", NETWORK),
    ("healthzBindAddress", HEALTH),
    ("healthzPort", HEALTH),
    ("httpCheckFrequency", "static pods are read only from a directory"),
    ("iptablesDropBit", NETWORK),
    ("iptablesMasqueradeBit", NETWORK),
    ("kernelMemcgNotification", "memory is polled as often as the node status"),
    ("kubeAPIBurst", CLIENT),
    ("kubeAPIQPS", CLIENT),
    ("kubeletCgroups", PROCESS),
    ("localStorageCapacityIsolation", "ephemeral storage limits are always enforced"),
    ("logging", "logs are configured with flags"),
    ("makeIPTablesUtilChains", NETWORK),
    ("maxOpenFiles", PROCESS),
    ("maxParallelImagePulls", IMAGES),
    ("nodeStatusMaxImages", "the node status lists the 50 largest images"),
    ("podCIDR", "the pod CIDR is read from the Node"),
    ("protectKernelDefaults", "kernel tunables are never changed"),
    ("readOnlyPort", "there is no read-only port"),
    ("registryBurst", IMAGES),
    ("registryPullQPS", IMAGES),
    ("runtimeRequestTimeout", "runtime requests have fixed timeouts"),
    ("serializeImagePulls", IMAGES),
    ("showHiddenMetricsForVersion", "the set of metrics is fixed"),
    ("staticPodURLHeader", "static pods are read only from a directory"),
    ("streamingConnectionIdleTimeout", "streaming connections have no idle timeout"),
    ("systemCgroups", PROCESS),
    ("volumePluginDir", "only CSI, API-backed and local volumes are supported"),
    ("volumeStatsAggPeriod", "volume stats are collected at most once a minute"),
];

const CGROUPS: &str = "QoS and pod cgroups are always created";
const CLIENT: &str = "the client always uses JSON and leaves rate limiting to the API server";
const HEALTH: &str = "/healthz is served on the kubelet's port";
const IMAGES: &str = "images are pulled as soon as a pod needs them";
pub(super) const AUTHENTICATION: &str = "there is no anonymous access, and a TokenReview is kept for 2 min";
pub(super) const AUTHORIZATION: &str =
    "only Webhook admits clients other than the API server, and its responses are cached for 5 min";
const NETWORK: &str = "it is handled by the pod network and kube-proxy";
const PROCESS: &str = "set it in the service manager that starts the process";
const PROFILING: &str = "profiling endpoints are not served";

/// The fate of a field that no setting is read from.
pub(super) enum FieldEffect {
    /// The value is the default, or asks for what this kubelet does anyway.
    Satisfied,
    /// The value has no effect, which the operator is told.
    Ignored { reason: &'static str },
}

/// Classifies a field that no setting is read from. Fails if it is restricted and its value is not supported.
pub(super) fn classify(name: &str, value: &Value) -> Result<FieldEffect> {
    if let Some(Restriction { values, reason }) = restriction(name) {
        // A zero value selects the default, except that `false` turns a feature off.
        let is_default = is_zero_value(value) && !value.is_boolean();
        if is_default || values.contains(value) {
            return Ok(FieldEffect::Satisfied);
        }
        return Err(Error::Invalid(format!(
            "invalid configuration: {name}: {value} is not supported: {reason}"
        )));
    }

    let Some(&(_, reason)) = IGNORED_FIELDS.iter().find(|(field, _)| *field == name) else {
        return Ok(FieldEffect::Ignored { reason: "there is no such field" });
    };
    if is_zero_value(value) { Ok(FieldEffect::Satisfied) } else { Ok(FieldEffect::Ignored { reason }) }
}

/// The only values that this kubelet supports for a field, beside its zero value.
struct Restriction {
    values: Vec<Value>,
    reason: &'static str,
}

fn restriction(name: &str) -> Option<Restriction> {
    let (values, reason) = match name {
        "cpuCFSQuota" => (vec![json!(true)], "CPU limits are always enforced"),
        "enableControllerAttachDetach" => {
            (vec![json!(true)], "volumes are attached by the attach/detach controller")
        }
        "enableDebuggingHandlers" => (vec![json!(true)], "logs and exec are always served"),
        "failCgroupV1" => (vec![json!(false)], "cgroup v1 and v2 are both supported"),
        "registerNode" => (vec![json!(true)], "the kubelet always registers its Node"),
        "tlsMinVersion" => {
            let versions = vec![json!("VersionTLS10"), json!("VersionTLS11"), json!("VersionTLS12")];
            (versions, "TLS 1.2 is always enabled")
        }
        "userNamespaces" => (vec![json!({"idsPerPod": 65536})], "a pod has 65536 IDs"),
        "runOnce" => (vec![json!(false)], "the kubelet runs until it is stopped"),
        // These fields must be left at their zero value.
        "kubeReservedCgroup" | "systemReservedCgroup" => (Vec::new(), "limits are enforced only on pods"),
        "podsPerCore" => (Vec::new(), "use maxPods"),
        "qosReserved" => (Vec::new(), "only kubeReserved and systemReserved are reserved"),
        "staticPodURL" => (Vec::new(), "static pods are read only from a directory"),
        _ => return None,
    };
    Some(Restriction { values, reason })
}

/// Returns whether a value is empty, zero or false, which is how kubeadm writes fields that it leaves at the
/// kubelet's default.
pub(super) fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "0" | "0s"),
        Value::Array(list) => list.iter().all(is_zero_value),
        Value::Object(fields) => fields.values().all(is_zero_value),
    }
}
