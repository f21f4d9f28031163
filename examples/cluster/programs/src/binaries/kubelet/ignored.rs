//! Flags of upstream that have no effect here, so that its command lines work unchanged. Those that say what the configuration file says too are
//! among the [fields](crate::binaries::kubelet::fields), which the library knows.

use crate::stock_flags::Ignored;

/// Each with the reason.
pub(crate) const FLAGS: &[Ignored] = &[
    (
        "experimental-allocatable-ignore-eviction",
        "hard eviction thresholds are always subtracted from node allocatable",
    ),
    ("experimental-mounter-path", "no external mounter is used"),
    ("maximum-dead-containers", CONTAINERS),
    ("maximum-dead-containers-per-container", CONTAINERS),
    ("minimum-container-ttl-duration", CONTAINERS),
    ("pod-infra-container-image", "the container runtime chooses the sandbox image"),
    ("runtime-cgroups", "set it in the service manager that starts the runtime"),
];

const CONTAINERS: &str = "the last terminated instance of each container is kept";
