//! Upstream kubelet flags that are accepted but ignored, so that existing command lines work unchanged. Flags
//! with a config file equivalent are in [fields](crate::binaries::kubelet::fields) instead, and `kube-node`
//! decides whether they have an effect.

use crate::flags::stock_flags::IgnoredFlag;

/// The ignored flags, each with a reason.
pub(crate) const FLAGS: &[IgnoredFlag] = &[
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
