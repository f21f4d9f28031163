//! Kubelet flags that override fields of the `KubeletConfiguration`.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Value, json};

/// The type of a flag, which determines how its text is converted to a field value.
#[derive(Clone, Copy, PartialEq)]
enum FlagValueType {
    Text,
    Bool,
    Number,
    /// A comma-separated list of strings.
    List,
    /// Key-value pairs with the given separator.
    Pairs(char),
    /// Taints in the form `name=value:effect`.
    Taints,
    /// Reservations in the form `node:name=quantity,name=quantity;node:…`.
    Reservations,
}

use FlagValueType::{Bool, List, Number, Pairs, Reservations, Taints, Text};

/// A flag name, its config field path, its type and its help text. Flags with empty help text are hidden.
type KubeletConfigFlag = (&'static str, &'static str, FlagValueType, &'static str);

const CONFIG_FLAGS: &[KubeletConfigFlag] = &[
    ("address", "address", Text, "The address of the kubelet API (logs, exec) [default: 0.0.0.0]."),
    (
        "allowed-unsafe-sysctls",
        "allowedUnsafeSysctls",
        List,
        "Unsafe sysctls that pods may set, such as net.core.*",
    ),
    ("anonymous-auth", "authentication.anonymous.enabled", Bool, ""),
    ("authentication-token-webhook", "authentication.webhook.enabled", Bool, ""),
    ("authentication-token-webhook-cache-ttl", "authentication.webhook.cacheTTL", Text, ""),
    ("authorization-mode", "authorization.mode", Text, ""),
    ("authorization-webhook-cache-authorized-ttl", "authorization.webhook.cacheAuthorizedTTL", Text, ""),
    ("authorization-webhook-cache-unauthorized-ttl", "authorization.webhook.cacheUnauthorizedTTL", Text, ""),
    (
        "cgroup-driver",
        "cgroupDriver",
        Text,
        "The cgroup driver, for a CRI runtime that does not report it, such as containerd before 2.0: cgroupfs or systemd [default: cgroupfs].",
    ),
    ("cgroup-root", "cgroupRoot", Text, "The parent cgroup of kubepods [default: /]."),
    ("cgroups-per-qos", "cgroupsPerQOS", Bool, ""),
    ("client-ca-file", "authentication.x509.clientCAFile", Text, "The CA of client certificates, PEM."),
    ("cluster-dns", "clusterDNS", List, "IP addresses of the cluster DNS servers."),
    ("cluster-domain", "clusterDomain", Text, "The cluster's domain [default: cluster.local]."),
    (
        "container-log-max-files",
        "containerLogMaxFiles",
        Number,
        "The maximum number of log files per container [default: 5].",
    ),
    (
        "container-log-max-size",
        "containerLogMaxSize",
        Text,
        "A container's log is rotated at this size [default: 10Mi].",
    ),
    (
        "container-runtime-endpoint",
        "containerRuntimeEndpoint",
        Text,
        "The CRI runtime to use, as unix:///PATH [default: the embedded runtime].",
    ),
    ("contention-profiling", "enableContentionProfiling", Bool, ""),
    ("cpu-cfs-quota", "cpuCFSQuota", Bool, ""),
    ("cpu-cfs-quota-period", "cpuCFSQuotaPeriod", Text, ""),
    (
        "cpu-manager-policy",
        "cpuManagerPolicy",
        Text,
        "With static, Guaranteed pods that request whole CPUs get them exclusively [default: none].",
    ),
    (
        "cpu-manager-policy-options",
        "cpuManagerPolicyOptions",
        Pairs('='),
        "Options of the static policy, such as full-pcpus-only=true.",
    ),
    ("cpu-manager-reconcile-period", "cpuManagerReconcilePeriod", Text, ""),
    ("enable-controller-attach-detach", "enableControllerAttachDetach", Bool, ""),
    ("enable-debugging-handlers", "enableDebuggingHandlers", Bool, ""),
    ("enable-server", "enableServer", Bool, ""),
    (
        "enforce-node-allocatable",
        "enforceNodeAllocatable",
        List,
        "Whether node allocatable is enforced on pods: pods or none [default: pods].",
    ),
    ("event-burst", "eventBurst", Number, ""),
    ("event-qps", "eventRecordQPS", Number, ""),
    (
        "eviction-hard",
        "evictionHard",
        Pairs('<'),
        "Hard eviction thresholds, below which the kubelet rejects new pods and evicts immediately, such as memory.available<100Mi,nodefs.available<10%.",
    ),
    (
        "eviction-max-pod-grace-period",
        "evictionMaxPodGracePeriod",
        Number,
        "The maximum termination grace period of a soft eviction, in seconds [default: 0].",
    ),
    ("eviction-minimum-reclaim", "evictionMinimumReclaim", Pairs('='), ""),
    (
        "eviction-pressure-transition-period",
        "evictionPressureTransitionPeriod",
        Text,
        "How long a pressure condition stays set after it was last observed [default: 5m].",
    ),
    (
        "eviction-soft",
        "evictionSoft",
        Pairs('<'),
        "Soft eviction thresholds, below which the kubelet evicts pods gracefully after --eviction-soft-grace-period.",
    ),
    (
        "eviction-soft-grace-period",
        "evictionSoftGracePeriod",
        Pairs('='),
        "How long each soft threshold must be met before eviction, such as memory.available=1m30s.",
    ),
    ("fail-cgroupv1", "failCgroupV1", Bool, ""),
    ("fail-swap-on", "failSwapOn", Bool, "Refuse to start on a host with swap."),
    ("feature-gates", "featureGates", Pairs('='), "Feature gates, as Name=false."),
    ("file-check-frequency", "fileCheckFrequency", Text, ""),
    ("hairpin-mode", "hairpinMode", Text, ""),
    ("healthz-bind-address", "healthzBindAddress", Text, ""),
    ("healthz-port", "healthzPort", Number, ""),
    ("http-check-frequency", "httpCheckFrequency", Text, ""),
    (
        "image-gc-high-threshold",
        "imageGCHighThresholdPercent",
        Number,
        "Disk usage in percent at which image garbage collection starts; 100 disables it [default: 85].",
    ),
    (
        "image-gc-low-threshold",
        "imageGCLowThresholdPercent",
        Number,
        "Disk usage in percent at which image garbage collection stops [default: 80].",
    ),
    ("image-service-endpoint", "imageServiceEndpoint", Text, ""),
    ("kernel-memcg-notification", "kernelMemcgNotification", Bool, ""),
    ("kube-api-burst", "kubeAPIBurst", Number, ""),
    ("kube-api-content-type", "contentType", Text, ""),
    ("kube-api-qps", "kubeAPIQPS", Number, ""),
    (
        "kube-reserved",
        "kubeReserved",
        Pairs('='),
        "Resources reserved for Kubernetes components, such as cpu=100m,memory=1Gi.",
    ),
    ("kube-reserved-cgroup", "kubeReservedCgroup", Text, ""),
    ("kubelet-cgroups", "kubeletCgroups", Text, ""),
    ("local-storage-capacity-isolation", "localStorageCapacityIsolation", Bool, ""),
    ("make-iptables-util-chains", "makeIPTablesUtilChains", Bool, ""),
    ("manifest-url", "staticPodURL", Text, ""),
    ("manifest-url-header", "staticPodURLHeader", Text, ""),
    ("max-open-files", "maxOpenFiles", Number, ""),
    ("max-pods", "maxPods", Number, "The maximum number of pods on the node [default: 110]."),
    (
        "memory-manager-policy",
        "memoryManagerPolicy",
        Text,
        "With Static, the memory of Guaranteed pods is pinned to NUMA nodes [default: None].",
    ),
    ("minimum-image-ttl-duration", "imageMinimumGCAge", Text, ""),
    ("node-status-max-images", "nodeStatusMaxImages", Number, ""),
    ("node-status-update-frequency", "nodeStatusUpdateFrequency", Text, ""),
    ("oom-score-adj", "oomScoreAdj", Number, "The OOM score adjustment of this process [default: -999]."),
    ("pod-cidr", "podCIDR", Text, ""),
    (
        "pod-manifest-path",
        "staticPodPath",
        Text,
        "The directory of static pod manifests (one pod per file, YAML or JSON).",
    ),
    (
        "pod-max-pids",
        "podPidsLimit",
        Number,
        "The maximum number of PIDs per pod [default: a quarter of those for all pods].",
    ),
    ("pods-per-core", "podsPerCore", Number, ""),
    ("port", "port", Number, "The TCP port of the kubelet API (logs, exec) [default: 10250]."),
    ("protect-kernel-defaults", "protectKernelDefaults", Bool, ""),
    ("provider-id", "providerID", Text, "The node's ID at its cloud provider."),
    ("qos-reserved", "qosReserved", Pairs('='), ""),
    ("read-only-port", "readOnlyPort", Number, ""),
    ("register-node", "registerNode", Bool, ""),
    (
        "register-with-taints",
        "registerWithTaints",
        Taints,
        "Taints that the node is registered with, as name=value:effect.",
    ),
    ("registry-burst", "registryBurst", Number, ""),
    ("registry-qps", "registryPullQPS", Number, ""),
    (
        "reserved-cpus",
        "reservedSystemCPUs",
        Text,
        "The CPUs reserved for the system, such as 0-1. Overrides the cpu of --kube-reserved and --system-reserved.",
    ),
    (
        "reserved-memory",
        "reservedMemory",
        Reservations,
        "The reserved memory of each NUMA node, for the Static policy, such as 0:memory=1Gi;1:memory=100Mi.",
    ),
    (
        "resolv-conf",
        "resolvConf",
        Text,
        "The resolv.conf that pods inherit from [default: /etc/resolv.conf].",
    ),
    ("rotate-certificates", "rotateCertificates", Bool, "Rotate the client certificate before it expires."),
    (
        "rotate-server-certificates",
        "serverTLSBootstrap",
        Bool,
        "Request the serving certificate with a CertificateSigningRequest, and rotate it before it expires. Each request needs approval.",
    ),
    ("runonce", "runOnce", Bool, ""),
    ("runtime-request-timeout", "runtimeRequestTimeout", Text, ""),
    (
        "seccomp-default",
        "seccompDefault",
        Bool,
        "Use RuntimeDefault for containers without a seccomp profile.",
    ),
    ("serialize-image-pulls", "serializeImagePulls", Bool, ""),
    ("streaming-connection-idle-timeout", "streamingConnectionIdleTimeout", Text, ""),
    ("sync-frequency", "syncFrequency", Text, ""),
    ("system-cgroups", "systemCgroups", Text, ""),
    (
        "system-reserved",
        "systemReserved",
        Pairs('='),
        "Resources reserved for the system, in addition to --kube-reserved.",
    ),
    ("system-reserved-cgroup", "systemReservedCgroup", Text, ""),
    ("tls-cert-file", "tlsCertFile", Text, "The serving certificate, PEM."),
    (
        "tls-cipher-suites",
        "tlsCipherSuites",
        List,
        "The allowed cipher suites for TLS 1.2 [default: all secure cipher suites].",
    ),
    ("tls-min-version", "tlsMinVersion", Text, ""),
    ("tls-private-key-file", "tlsPrivateKeyFile", Text, "The private key for --tls-cert-file, PKCS#8 PEM."),
    (
        "topology-manager-policy",
        "topologyManagerPolicy",
        Text,
        "How CPUs, memory and devices are aligned: none, best-effort, restricted or single-numa-node [default: none].",
    ),
    (
        "topology-manager-policy-options",
        "topologyManagerPolicyOptions",
        Pairs('='),
        "Options of that policy, such as prefer-closest-numa-nodes=true.",
    ),
    (
        "topology-manager-scope",
        "topologyManagerScope",
        Text,
        "The unit of alignment: container or pod [default: container].",
    ),
    ("volume-plugin-dir", "volumePluginDir", Text, ""),
    ("volume-stats-agg-period", "volumeStatsAggPeriod", Text, ""),
];

/// The values given by flags, keyed by config field path.
#[derive(Clone, Debug)]
pub(crate) struct KubeletConfigOverrides(Vec<(&'static str, Value)>);

impl KubeletConfigOverrides {
    /// Overwrites the corresponding fields in a `KubeletConfiguration` document.
    pub(crate) fn write(&self, document: &mut Value) {
        for (path, value) in &self.0 {
            let mut field = &mut *document;
            for name in path.split('.') {
                if !field.is_object() {
                    *field = json!({});
                }
                field = &mut field[name];
            }
            match (field, value) {
                // As upstream, the flag's gates are added to the file's.
                (Value::Object(gates), Value::Object(more)) if *path == "featureGates" => {
                    gates.extend(more.clone())
                }
                (field, _) => *field = value.clone(),
            }
        }
    }
}

impl FromArgMatches for KubeletConfigOverrides {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |(flag, path, kind, _): &KubeletConfigFlag| {
            let texts: Vec<&str> = matches.get_many::<String>(flag)?.map(String::as_str).collect();
            Some((*path, value(*kind, &texts)))
        };
        Ok(Self(CONFIG_FLAGS.iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for KubeletConfigOverrides {
    fn augment_args(command: Command) -> Command {
        command.args(CONFIG_FLAGS.iter().map(arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

pub(super) fn flag_for_field(field: &str, value: &Value) -> Option<(&'static str, String)> {
    let (flag, _, kind, _) = CONFIG_FLAGS.iter().find(|(_, path, ..)| *path == field)?;
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);

    let items = match kind {
        Text | Bool | Number => vec![text(value)],
        List => value.as_array()?.iter().map(text).collect(),
        Pairs(separator) => {
            value.as_object()?.iter().map(|(key, value)| format!("{key}{separator}{}", text(value))).collect()
        }
        Taints | Reservations => return None,
    };
    Some((flag, items.join(",")))
}

fn arg((flag, _, kind, help): &KubeletConfigFlag) -> Arg {
    let arg = Arg::new(*flag).long(*flag).help(*help).hide(help.is_empty());
    match kind {
        Text => arg.value_name("TEXT"),
        Bool => {
            let arg = arg.num_args(0..=1).require_equals(true).default_missing_value("true");
            arg.value_name("BOOL").value_parser(["true", "false"])
        }
        Number => arg.value_name("NUMBER").allow_negative_numbers(true).value_parser(number),
        Reservations => arg.value_name("NODE:NAME=VALUE;...").value_delimiter(';').action(ArgAction::Append),
        List | Pairs(_) | Taints => {
            let form = match kind {
                Pairs('<') => "SIGNAL<VALUE,...",
                Pairs(_) => "NAME=VALUE,...",
                _ => "TEXT,...",
            };
            arg.value_name(form).value_delimiter(',').action(ArgAction::Append)
        }
    }
}

/// Validates and normalizes an integer flag value.
fn number(text: &str) -> Result<String, std::num::ParseIntError> {
    text.parse::<i64>().map(|number| number.to_string())
}

fn value(kind: FlagValueType, texts: &[&str]) -> Value {
    let last = texts.last().copied().unwrap_or_default();
    let non_empty = texts.iter().copied().filter(|text| !text.is_empty());
    match kind {
        Text => json!(last),
        Bool => json!(last == "true"),
        Number => json!(last.parse::<i64>().unwrap_or_default()),
        List => non_empty.collect(),
        Pairs(separator) => {
            let pairs = non_empty.map(|text| text.split_once(separator).unwrap_or((text, "")));
            pairs.map(|(name, value)| (name.to_owned(), json!(value))).collect::<Map<_, _>>().into()
        }
        Taints => non_empty.map(taint).collect(),
        Reservations => non_empty.map(reservation).collect(),
    }
}

/// Converts `node:name=quantity,…`. A node that is no number stays text, for the configuration to reject.
fn reservation(text: &str) -> Value {
    let (node, limits) = text.split_once(':').unwrap_or((text, ""));
    let limits = value(Pairs('='), &limits.split(',').collect::<Vec<_>>());
    json!({"numaNode": node.parse::<u32>().map_or_else(|_| json!(node), |id| json!(id)), "limits": limits})
}

fn taint(text: &str) -> Value {
    let (name, effect) = text.rsplit_once(':').unwrap_or((text, ""));
    let (key, value) = name.split_once('=').unwrap_or((name, ""));
    json!({"key": key, "value": Some(value).filter(|value| !value.is_empty()), "effect": effect})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_memory_flag_becomes_a_list_of_numa_nodes() {
        let command = KubeletConfigOverrides::augment_args(Command::new("kubelet"));
        let matches = command.get_matches_from(["kubelet", "--reserved-memory=0:memory=1Gi;1:memory=2Gi"]);
        let mut document = json!({});
        KubeletConfigOverrides::from_arg_matches(&matches).unwrap().write(&mut document);
        let node = |id: u32, memory: &str| json!({"numaNode": id, "limits": {"memory": memory}});
        assert_eq!(document, json!({"reservedMemory": [node(0, "1Gi"), node(1, "2Gi")]}));
    }
}
