//! Flags of upstream that have no effect here, so that its manifests work unchanged.

use crate::cli::stock_flags::Ignored;

/// Each with the reason.
pub(crate) const FLAGS: &[Ignored] = &[
    ("config-sync-period", "changes come by watches, without a period"),
    ("feature-gates", "there are no features to turn on or off"),
    ("healthz-port", PORT),
    (
        "iptables-localhost-nodeports",
        "node ports are never served on loopback, as with upstream's nftables mode",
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
    ("oom-score-adj", "whoever starts the process decides that"),
    ("profiling", "there is no profiler over HTTP"),
    ("show-hidden-metrics-for-version", "there is one set of metrics"),
];

const CLIENT: &str = "the client speaks JSON, and the server limits rates";
const IPVS: &str = "Services are served by nftables rules in every mode";
const PORT: &str = "use --healthz-bind-address and --metrics-bind-address";
