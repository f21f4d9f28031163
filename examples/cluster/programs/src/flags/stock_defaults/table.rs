//! The flags whose absence means something else here than upstream.

use StockDefault::{Computed, Differs, Field, Flag, Unset};

/// The effect of `--stock-defaults` on an absent flag or config field.
pub(super) enum StockDefault {
    /// The flag gets this value.
    Flag { flag: &'static str, value: &'static str },
    /// The flag loses the default that it has here.
    Unset { flag: &'static str },
    /// The config field at the dotted `path` gets this value, unless its flag or the config file sets it.
    Field { flag: Option<&'static str>, path: &'static str, value: &'static str },
    /// The binary computes the default as `help` describes.
    Computed { flag: &'static str, help: &'static str },
    /// The default stays different from upstream's, as `help` describes.
    Differs { flag: &'static str, help: &'static str },
}

impl StockDefault {
    /// Returns the flag's long name, or `None` for a config field without a flag.
    pub(super) fn flag(&self) -> Option<&'static str> {
        match *self {
            Flag { flag, .. } | Unset { flag } | Computed { flag, .. } | Differs { flag, .. } => Some(flag),
            Field { flag, .. } => flag,
        }
    }
}

/// Returns the defaults of a binary, in the order of its `--help`.
pub(super) fn rows(program: &str) -> &'static [StockDefault] {
    match program {
        "kube-apiserver" => API_SERVER,
        "kube-controller-manager" => CONTROLLER_MANAGER,
        "kube-proxy" => PROXY,
        "kube-scheduler" => SCHEDULER,
        "kubelet" => KUBELET,
        _ => &[],
    }
}

const API_SERVER: &[StockDefault] = &[
    Computed { flag: "advertise-address", help: "--bind-address, unless that is unspecified or loopback" },
    Flag { flag: "allow-privileged", value: "false" },
    Computed { flag: "bind-address", help: "0.0.0.0, which includes IPv6 if --advertise-address is IPv6" },
    Flag { flag: "cert-dir", value: "/var/run/kubernetes" },
    Computed {
        flag: "kubelet-certificate-authority",
        help: "none, so kubelet certificates are not verified",
    },
    Flag {
        flag: "kubelet-preferred-address-types",
        value: "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP",
    },
    Unset { flag: "requestheader-extra-headers-prefix" },
    Unset { flag: "requestheader-group-headers" },
    Unset { flag: "requestheader-uid-headers" },
    Unset { flag: "requestheader-username-headers" },
    Flag { flag: "service-cluster-ip-range", value: "10.0.0.0/24" },
    Differs { flag: "audit-log-maxage", help: AUDIT_RETENTION },
    Differs { flag: "audit-log-maxbackup", help: AUDIT_RETENTION },
    Differs { flag: "authorization-mode", help: "Node,RBAC, never AlwaysAllow" },
    Differs { flag: "client-ca-file", help: REQUIRED },
    Differs { flag: "emulated-version", help: "the cluster's, so that a new binary does not upgrade it" },
    Differs { flag: "enable-admission-plugins", help: "NodeRestriction is enabled too" },
    Differs { flag: "etcd-servers", help: OPTIONAL },
    Differs {
        flag: "kubelet-client-certificate",
        help: "required for logs and exec, which are never sent anonymously",
    },
    Differs { flag: "service-account-issuer", help: OPTIONAL },
    Differs { flag: "service-account-key-file", help: "the signing key, never the TLS key" },
    Differs { flag: "service-account-signing-key-file", help: OPTIONAL },
    CIPHER_SUITES,
];

const CONTROLLER_MANAGER: &[StockDefault] = &[
    Flag { flag: "allocate-node-cidrs", value: "false" },
    DELEGATED_AUTHORIZATION,
    Flag { flag: "bind-address", value: "0.0.0.0" },
    Computed { flag: "controllers", help: "*, which leaves out bootstrapsigner and tokencleaner" },
    Computed { flag: "root-ca-file", help: "the kubeconfig's CA" },
    Flag { flag: "secure-port", value: "10257" },
    Flag { flag: "use-service-account-credentials", value: "false" },
    DELEGATED_AUTHENTICATION,
    Differs { flag: "cluster-cidr", help: "optional; upstream requires it with --allocate-node-cidrs" },
    CIPHER_SUITES,
];

const SCHEDULER: &[StockDefault] = &[
    DELEGATED_AUTHORIZATION,
    Flag { flag: "bind-address", value: "0.0.0.0" },
    Flag { flag: "secure-port", value: "10259" },
    DELEGATED_AUTHENTICATION,
    CIPHER_SUITES,
];

const KUBELET: &[StockDefault] = &[
    Computed { flag: "address", help: "0.0.0.0, which includes IPv6 if a node IP is IPv6" },
    Flag { flag: "cert-dir", value: "/var/lib/kubelet/pki" },
    Field {
        flag: Some("container-runtime-endpoint"),
        path: "containerRuntimeEndpoint",
        value: "unix:///run/containerd/containerd.sock",
    },
    Field { flag: Some("fail-swap-on"), path: "failSwapOn", value: "true" },
    Computed { flag: "tls-cert-file", help: "kubelet.crt in --cert-dir, or else a self-signed certificate" },
    Field { flag: None, path: "podLogsDir", value: "/var/log/pods" },
    Differs { flag: "anonymous-auth", help: "false: the kubelet API has no anonymous access" },
    Differs { flag: "authentication-token-webhook", help: "true, also without --config" },
    Differs { flag: "authorization-mode", help: "Webhook, never AlwaysAllow" },
    Differs { flag: "client-ca-file", help: REQUIRED },
    Differs { flag: "cluster-domain", help: "cluster.local, since an empty domain is not supported" },
    Differs { flag: "fail-cgroupv1", help: "false, since cgroup v1 is supported" },
    Differs { flag: "healthz-port", help: "none: /healthz is served on --port" },
    Differs { flag: "kubeconfig", help: "required, since there is no standalone mode" },
    Differs {
        flag: "node-ip",
        help: "the source address of the default route, without a DNS lookup of the node's name",
    },
    Differs { flag: "read-only-port", help: "none, since it would be unauthenticated" },
    CIPHER_SUITES,
];

const PROXY: &[StockDefault] = &[
    Field { flag: Some("conntrack-max-per-core"), path: "conntrack.maxPerCore", value: "32768" },
    Field { flag: Some("conntrack-min"), path: "conntrack.min", value: "131072" },
    Field {
        flag: Some("conntrack-tcp-timeout-close-wait"),
        path: "conntrack.tcpCloseWaitTimeout",
        value: "1h",
    },
    Field {
        flag: Some("conntrack-tcp-timeout-established"),
        path: "conntrack.tcpEstablishedTimeout",
        value: "24h",
    },
    Field { flag: Some("iptables-min-sync-period"), path: "iptables.minSyncPeriod", value: "1s" },
    Field { flag: None, path: "nftables.minSyncPeriod", value: "1s" },
    Computed { flag: "nodeport-addresses", help: "primary if the mode is set to nftables" },
    Differs {
        flag: "proxy-mode",
        help: "nftables, since there is no iptables backend; NodePorts are not served on loopback",
    },
];

const AUDIT_RETENTION: &str = "files that were rotated before Kubernetes 1.36 are kept";
const OPTIONAL: &str = "optional; upstream requires it";
const REQUIRED: &str = "required";

const CIPHER_SUITES: StockDefault =
    Differs { flag: "tls-cipher-suites", help: "only suites with ECDHE and AEAD" };
const DELEGATED_AUTHENTICATION: StockDefault =
    Differs { flag: "authentication-kubeconfig", help: "--authorization-kubeconfig" };
const DELEGATED_AUTHORIZATION: StockDefault = Computed {
    flag: "authorization-kubeconfig",
    help: "the in-cluster service account; without one, only health checks are served",
};
