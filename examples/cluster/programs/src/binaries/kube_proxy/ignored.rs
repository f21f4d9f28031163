//! Upstream kube-proxy flags that are accepted but ignored, so that existing manifests work unchanged.

use crate::flags::stock_flags::IgnoredFlag;

/// The ignored flags, each with a reason.
pub(crate) const FLAGS: &[IgnoredFlag] = &[
    ("config-sync-period", "changes are watched, without a periodic resync"),
    ("healthz-port", PORT),
    (
        "iptables-localhost-nodeports",
        "NodePorts are never served on loopback, as in upstream's nftables mode",
    ),
    ("ipvs-exclude-cidrs", IPVS),
    ("ipvs-min-sync-period", IPVS),
    ("ipvs-scheduler", IPVS),
    ("ipvs-strict-arp", IPVS),
    ("ipvs-sync-period", IPVS),
    ("ipvs-tcp-timeout", IPVS),
    ("ipvs-tcpfin-timeout", IPVS),
    ("ipvs-udp-timeout", IPVS),
    ("kube-api-burst", CLIENT),
    ("kube-api-content-type", CLIENT),
    ("kube-api-qps", CLIENT),
    ("metrics-port", PORT),
    ("oom-score-adj", "set it in the service manager that starts the process"),
    ("profiling", "profiling endpoints are not served"),
    ("show-hidden-metrics-for-version", "the set of metrics is fixed"),
];

const CLIENT: &str = "the client always uses JSON and leaves rate limiting to the API server";
const IPVS: &str = "Services are served by nftables rules in every mode";
const PORT: &str = "use --healthz-bind-address and --metrics-bind-address";
