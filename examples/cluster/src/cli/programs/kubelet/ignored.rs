//! Flags of upstream that have no effect here, so that its command lines work unchanged. Those that say what the configuration file says too are
//! among the [fields](crate::cli::programs::kubelet::fields), which the library knows.

use crate::cli::stock_flags::Ignored;

/// Each with the reason.
pub(crate) const FLAGS: &[Ignored] = &[
    ("experimental-allocatable-ignore-eviction", "hard eviction thresholds are always kept back from pods"),
    ("experimental-mounter-path", "volumes are mounted without a program"),
    ("maximum-dead-containers", CONTAINERS),
    ("maximum-dead-containers-per-container", CONTAINERS),
    ("minimum-container-ttl-duration", CONTAINERS),
    ("pod-infra-container-image", "the runtime knows what keeps a pod's sandbox"),
    ("runtime-cgroups", "whoever starts the runtime decides that"),
];

const CONTAINERS: &str = "of each container the last ended one is kept";
