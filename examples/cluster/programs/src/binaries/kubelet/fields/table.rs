//! The table of the kubelet flags that have a field in the `KubeletConfiguration`.

use FlagValueType::{Bool, List, Number, Pairs, Reservations, Taints, Text};

/// The type of a flag, which determines how its text is converted to a field value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum FlagValueType {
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

/// A flag that overrides a field of the configuration.
pub(super) struct ConfigFlag {
    pub(super) name: &'static str,
    /// The dotted path of the field.
    pub(super) field: &'static str,
    pub(super) kind: FlagValueType,
    /// The help text, or `None` for a flag that `--help` does not show.
    pub(super) help: Option<&'static str>,
}

const fn shown(
    name: &'static str,
    field: &'static str,
    kind: FlagValueType,
    help: &'static str,
) -> ConfigFlag {
    ConfigFlag { name, field, kind, help: Some(help) }
}

const fn hidden(name: &'static str, field: &'static str, kind: FlagValueType) -> ConfigFlag {
    ConfigFlag { name, field, kind, help: None }
}

pub(super) const CONFIG_FLAGS: &[ConfigFlag] = &[
    shown("address", "address", Text, "The address of the kubelet API (logs, exec) [default: 0.0.0.0]."),
    shown(
        "allowed-unsafe-sysctls",
        "allowedUnsafeSysctls",
        List,
        "Unsafe sysctls that pods may set, such as net.core.*",
    ),
    hidden("anonymous-auth", "authentication.anonymous.enabled", Bool),
    hidden("authentication-token-webhook", "authentication.webhook.enabled", Bool),
    hidden("authentication-token-webhook-cache-ttl", "authentication.webhook.cacheTTL", Text),
    hidden("authorization-mode", "authorization.mode", Text),
    hidden("authorization-webhook-cache-authorized-ttl", "authorization.webhook.cacheAuthorizedTTL", Text),
    hidden(
        "authorization-webhook-cache-unauthorized-ttl",
        "authorization.webhook.cacheUnauthorizedTTL",
        Text,
    ),
    shown(
        "cgroup-driver",
        "cgroupDriver",
        Text,
        "The cgroup driver, for a CRI runtime that does not report it, such as containerd before 2.0: cgroupfs or systemd [default: cgroupfs].",
    ),
    shown("cgroup-root", "cgroupRoot", Text, "The parent cgroup of kubepods [default: /]."),
    hidden("cgroups-per-qos", "cgroupsPerQOS", Bool),
    shown("client-ca-file", "authentication.x509.clientCAFile", Text, "The CA of client certificates, PEM."),
    shown("cluster-dns", "clusterDNS", List, "IP addresses of the cluster DNS servers."),
    shown("cluster-domain", "clusterDomain", Text, "The cluster's domain [default: cluster.local]."),
    shown(
        "container-log-max-files",
        "containerLogMaxFiles",
        Number,
        "The maximum number of log files per container [default: 5].",
    ),
    shown(
        "container-log-max-size",
        "containerLogMaxSize",
        Text,
        "A container's log is rotated at this size [default: 10Mi].",
    ),
    shown(
        "container-runtime-endpoint",
        "containerRuntimeEndpoint",
        Text,
        "The CRI runtime to use, as unix:///PATH [default: the embedded runtime].",
    ),
    hidden("contention-profiling", "enableContentionProfiling", Bool),
    hidden("cpu-cfs-quota", "cpuCFSQuota", Bool),
    hidden("cpu-cfs-quota-period", "cpuCFSQuotaPeriod", Text),
    shown(
        "cpu-manager-policy",
        "cpuManagerPolicy",
        Text,
        "With static, Guaranteed pods that request whole CPUs get them exclusively [default: none].",
    ),
    shown(
        "cpu-manager-policy-options",
        "cpuManagerPolicyOptions",
        Pairs('='),
        "Options of the static policy, such as full-pcpus-only=true.",
    ),
    hidden("cpu-manager-reconcile-period", "cpuManagerReconcilePeriod", Text),
    hidden("enable-controller-attach-detach", "enableControllerAttachDetach", Bool),
    hidden("enable-debugging-handlers", "enableDebuggingHandlers", Bool),
    hidden("enable-server", "enableServer", Bool),
    shown(
        "enforce-node-allocatable",
        "enforceNodeAllocatable",
        List,
        "Whether node allocatable is enforced on pods: pods or none [default: pods].",
    ),
    hidden("event-burst", "eventBurst", Number),
    hidden("event-qps", "eventRecordQPS", Number),
    shown(
        "eviction-hard",
        "evictionHard",
        Pairs('<'),
        "Hard eviction thresholds, below which the kubelet rejects new pods and evicts immediately, such as memory.available<100Mi,nodefs.available<10%.",
    ),
    shown(
        "eviction-max-pod-grace-period",
        "evictionMaxPodGracePeriod",
        Number,
        "The maximum termination grace period of a soft eviction, in seconds [default: 0].",
    ),
    hidden("eviction-minimum-reclaim", "evictionMinimumReclaim", Pairs('=')),
    shown(
        "eviction-pressure-transition-period",
        "evictionPressureTransitionPeriod",
        Text,
        "How long a pressure condition stays set after it was last observed [default: 5m].",
    ),
    shown(
        "eviction-soft",
        "evictionSoft",
        Pairs('<'),
        "Soft eviction thresholds, below which the kubelet evicts pods gracefully after --eviction-soft-grace-period.",
    ),
    shown(
        "eviction-soft-grace-period",
        "evictionSoftGracePeriod",
        Pairs('='),
        "How long each soft threshold must be met before eviction, such as memory.available=1m30s.",
    ),
    hidden("fail-cgroupv1", "failCgroupV1", Bool),
    shown("fail-swap-on", "failSwapOn", Bool, "Refuse to start on a host with swap."),
    shown("feature-gates", "featureGates", Pairs('='), "Feature gates, as Name=false."),
    hidden("file-check-frequency", "fileCheckFrequency", Text),
    hidden("hairpin-mode", "hairpinMode", Text),
    hidden("healthz-bind-address", "healthzBindAddress", Text),
    hidden("healthz-port", "healthzPort", Number),
    hidden("http-check-frequency", "httpCheckFrequency", Text),
    shown(
        "image-gc-high-threshold",
        "imageGCHighThresholdPercent",
        Number,
        "Disk usage in percent at which image garbage collection starts; 100 disables it [default: 85].",
    ),
    shown(
        "image-gc-low-threshold",
        "imageGCLowThresholdPercent",
        Number,
        "Disk usage in percent at which image garbage collection stops [default: 80].",
    ),
    hidden("image-service-endpoint", "imageServiceEndpoint", Text),
    hidden("kernel-memcg-notification", "kernelMemcgNotification", Bool),
    hidden("kube-api-burst", "kubeAPIBurst", Number),
    hidden("kube-api-content-type", "contentType", Text),
    hidden("kube-api-qps", "kubeAPIQPS", Number),
    shown(
        "kube-reserved",
        "kubeReserved",
        Pairs('='),
        "Resources reserved for Kubernetes components, such as cpu=100m,memory=1Gi.",
    ),
    hidden("kube-reserved-cgroup", "kubeReservedCgroup", Text),
    hidden("kubelet-cgroups", "kubeletCgroups", Text),
    hidden("local-storage-capacity-isolation", "localStorageCapacityIsolation", Bool),
    hidden("make-iptables-util-chains", "makeIPTablesUtilChains", Bool),
    hidden("manifest-url", "staticPodURL", Text),
    hidden("manifest-url-header", "staticPodURLHeader", Text),
    hidden("max-open-files", "maxOpenFiles", Number),
    shown("max-pods", "maxPods", Number, "The maximum number of pods on the node [default: 110]."),
    shown(
        "memory-manager-policy",
        "memoryManagerPolicy",
        Text,
        "With Static, the memory of Guaranteed pods is pinned to NUMA nodes [default: None].",
    ),
    hidden("minimum-image-ttl-duration", "imageMinimumGCAge", Text),
    hidden("node-status-max-images", "nodeStatusMaxImages", Number),
    hidden("node-status-update-frequency", "nodeStatusUpdateFrequency", Text),
    shown(
        "oom-score-adj",
        "oomScoreAdj",
        Number,
        "The OOM score adjustment of this process [default: -999].",
    ),
    hidden("pod-cidr", "podCIDR", Text),
    shown(
        "pod-manifest-path",
        "staticPodPath",
        Text,
        "The directory of static pod manifests (one pod per file, YAML or JSON).",
    ),
    shown(
        "pod-max-pids",
        "podPidsLimit",
        Number,
        "The maximum number of PIDs per pod [default: a quarter of those for all pods].",
    ),
    hidden("pods-per-core", "podsPerCore", Number),
    shown("port", "port", Number, "The TCP port of the kubelet API (logs, exec) [default: 10250]."),
    hidden("protect-kernel-defaults", "protectKernelDefaults", Bool),
    shown("provider-id", "providerID", Text, "The node's ID at its cloud provider."),
    hidden("qos-reserved", "qosReserved", Pairs('=')),
    hidden("read-only-port", "readOnlyPort", Number),
    hidden("register-node", "registerNode", Bool),
    shown(
        "register-with-taints",
        "registerWithTaints",
        Taints,
        "Taints that the node is registered with, as name=value:effect.",
    ),
    hidden("registry-burst", "registryBurst", Number),
    hidden("registry-qps", "registryPullQPS", Number),
    shown(
        "reserved-cpus",
        "reservedSystemCPUs",
        Text,
        "The CPUs reserved for the system, such as 0-1. Overrides the cpu of --kube-reserved and --system-reserved.",
    ),
    shown(
        "reserved-memory",
        "reservedMemory",
        Reservations,
        "The reserved memory of each NUMA node, for the Static policy, such as 0:memory=1Gi;1:memory=100Mi.",
    ),
    shown(
        "resolv-conf",
        "resolvConf",
        Text,
        "The resolv.conf that pods inherit from [default: /etc/resolv.conf].",
    ),
    shown(
        "rotate-certificates",
        "rotateCertificates",
        Bool,
        "Rotate the client certificate before it expires.",
    ),
    shown(
        "rotate-server-certificates",
        "serverTLSBootstrap",
        Bool,
        "Request the serving certificate with a CertificateSigningRequest, and rotate it before it expires. Each request needs approval.",
    ),
    hidden("runonce", "runOnce", Bool),
    hidden("runtime-request-timeout", "runtimeRequestTimeout", Text),
    shown(
        "seccomp-default",
        "seccompDefault",
        Bool,
        "Use RuntimeDefault for containers without a seccomp profile.",
    ),
    hidden("serialize-image-pulls", "serializeImagePulls", Bool),
    hidden("streaming-connection-idle-timeout", "streamingConnectionIdleTimeout", Text),
    hidden("sync-frequency", "syncFrequency", Text),
    hidden("system-cgroups", "systemCgroups", Text),
    shown(
        "system-reserved",
        "systemReserved",
        Pairs('='),
        "Resources reserved for the system, in addition to --kube-reserved.",
    ),
    hidden("system-reserved-cgroup", "systemReservedCgroup", Text),
    shown("tls-cert-file", "tlsCertFile", Text, "The serving certificate, PEM."),
    shown(
        "tls-cipher-suites",
        "tlsCipherSuites",
        List,
        "The allowed cipher suites for TLS 1.2 [default: all secure cipher suites].",
    ),
    hidden("tls-min-version", "tlsMinVersion", Text),
    shown(
        "tls-private-key-file",
        "tlsPrivateKeyFile",
        Text,
        "The private key for --tls-cert-file, PKCS#8 PEM.",
    ),
    shown(
        "topology-manager-policy",
        "topologyManagerPolicy",
        Text,
        "How CPUs, memory and devices are aligned: none, best-effort, restricted or single-numa-node [default: none].",
    ),
    shown(
        "topology-manager-policy-options",
        "topologyManagerPolicyOptions",
        Pairs('='),
        "Options of that policy, such as prefer-closest-numa-nodes=true.",
    ),
    shown(
        "topology-manager-scope",
        "topologyManagerScope",
        Text,
        "The unit of alignment: container or pod [default: container].",
    ),
    hidden("volume-plugin-dir", "volumePluginDir", Text),
    hidden("volume-stats-agg-period", "volumeStatsAggPeriod", Text),
];
