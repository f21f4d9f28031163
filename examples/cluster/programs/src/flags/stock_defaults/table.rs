//! The flags whose absence means something else here than upstream.

use StockDefault::{Computed, Differs, Field, Flag};

/// The effect of `--stock-defaults` on an absent flag.
pub(super) enum StockDefault {
    /// The flag gets this value, or none if it is empty.
    Flag(&'static str),
    /// The config field at this path gets this value, unless the flag or the config file sets it.
    Field(&'static str, &'static str),
    /// The binary computes the default as described.
    Computed(&'static str),
    /// The difference stays, as described.
    Differs(&'static str),
}

/// A flag's name, which is empty for a config field without a flag, and its default.
pub(super) type Row = (&'static str, StockDefault);

pub(super) fn rows(program: &str) -> &'static [Row] {
    match program {
        "kube-apiserver" => API_SERVER,
        "kube-controller-manager" => CONTROLLER_MANAGER,
        "kube-proxy" => PROXY,
        "kube-scheduler" => SCHEDULER,
        "kubelet" => KUBELET,
        _ => &[],
    }
}

const API_SERVER: &[Row] = &[
    ("advertise-address", Computed("--bind-address, unless that is unspecified or loopback")),
    ("allow-privileged", Flag("false")),
    ("bind-address", Computed("0.0.0.0, which includes IPv6 if --advertise-address is IPv6")),
    ("cert-dir", Flag("/var/run/kubernetes")),
    ("kubelet-certificate-authority", Computed("none, so kubelet certificates are not verified")),
    ("kubelet-preferred-address-types", Flag("Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP")),
    ("requestheader-extra-headers-prefix", Flag("")),
    ("requestheader-group-headers", Flag("")),
    ("requestheader-uid-headers", Flag("")),
    ("requestheader-username-headers", Flag("")),
    ("service-cluster-ip-range", Flag("10.0.0.0/24")),
    ("audit-log-maxage", AUDIT_RETENTION),
    ("audit-log-maxbackup", AUDIT_RETENTION),
    ("authorization-mode", Differs("Node,RBAC, never AlwaysAllow")),
    ("client-ca-file", REQUIRED),
    ("emulated-version", Differs("the cluster's, so that a new binary does not upgrade it")),
    ("enable-admission-plugins", Differs("NodeRestriction is enabled too")),
    ("etcd-servers", OPTIONAL),
    ("kubelet-client-certificate", Differs("required for logs and exec, which are never sent anonymously")),
    ("service-account-issuer", OPTIONAL),
    ("service-account-key-file", Differs("the signing key, never the TLS key")),
    ("service-account-signing-key-file", OPTIONAL),
    CIPHER_SUITES,
];

const CONTROLLER_MANAGER: &[Row] = &[
    ("allocate-node-cidrs", Flag("false")),
    DELEGATED_AUTHORIZATION,
    ("bind-address", Flag("0.0.0.0")),
    ("controllers", Computed("*, which leaves out bootstrapsigner and tokencleaner")),
    ("root-ca-file", Computed("the kubeconfig's CA")),
    ("secure-port", Flag("10257")),
    ("use-service-account-credentials", Flag("false")),
    DELEGATED_AUTHENTICATION,
    ("cluster-cidr", Differs("optional; upstream requires it with --allocate-node-cidrs")),
    CIPHER_SUITES,
];

const SCHEDULER: &[Row] = &[
    DELEGATED_AUTHORIZATION,
    ("bind-address", Flag("0.0.0.0")),
    ("secure-port", Flag("10259")),
    DELEGATED_AUTHENTICATION,
    CIPHER_SUITES,
];

const KUBELET: &[Row] = &[
    ("address", Computed("0.0.0.0, which includes IPv6 if a node IP is IPv6")),
    ("cert-dir", Flag("/var/lib/kubelet/pki")),
    (
        "container-runtime-endpoint",
        Field("containerRuntimeEndpoint", "unix:///run/containerd/containerd.sock"),
    ),
    ("fail-swap-on", Field("failSwapOn", "true")),
    ("tls-cert-file", Computed("kubelet.crt in --cert-dir, or else a self-signed certificate")),
    ("", Field("podLogsDir", "/var/log/pods")),
    ("anonymous-auth", Differs("false: the kubelet API has no anonymous access")),
    ("authentication-token-webhook", Differs("true, also without --config")),
    ("authorization-mode", Differs("Webhook, never AlwaysAllow")),
    ("client-ca-file", REQUIRED),
    ("cluster-domain", Differs("cluster.local, since an empty domain is not supported")),
    ("fail-cgroupv1", Differs("false, since cgroup v1 is supported")),
    ("healthz-port", Differs("none: /healthz is served on --port")),
    ("kubeconfig", Differs("required, since there is no standalone mode")),
    ("node-ip", Differs("the source address of the default route, without a DNS lookup of the node's name")),
    ("read-only-port", Differs("none, since it would be unauthenticated")),
    CIPHER_SUITES,
];

const PROXY: &[Row] = &[
    ("conntrack-max-per-core", Field("conntrack.maxPerCore", "32768")),
    ("conntrack-min", Field("conntrack.min", "131072")),
    ("conntrack-tcp-timeout-close-wait", Field("conntrack.tcpCloseWaitTimeout", "1h")),
    ("conntrack-tcp-timeout-established", Field("conntrack.tcpEstablishedTimeout", "24h")),
    ("iptables-min-sync-period", Field("iptables.minSyncPeriod", "1s")),
    ("", Field("nftables.minSyncPeriod", "1s")),
    ("nodeport-addresses", Computed("primary if the mode is set to nftables")),
    (
        "proxy-mode",
        Differs("nftables, since there is no iptables backend; NodePorts are not served on loopback"),
    ),
];

const AUDIT_RETENTION: StockDefault = Differs("files that were rotated before Kubernetes 1.36 are kept");
const OPTIONAL: StockDefault = Differs("optional; upstream requires it");
const REQUIRED: StockDefault = Differs("required");

const CIPHER_SUITES: Row = ("tls-cipher-suites", Differs("only suites with ECDHE and AEAD"));
const DELEGATED_AUTHENTICATION: Row = ("authentication-kubeconfig", Differs("--authorization-kubeconfig"));
const DELEGATED_AUTHORIZATION: Row = (
    "authorization-kubeconfig",
    Computed("the in-cluster service account; without one, only health checks are served"),
);
