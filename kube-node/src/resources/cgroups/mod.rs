//! Manages the cgroups above the container level, in the same hierarchy as the upstream kubelet:
//!
//! | cgroup | CPU weight | limits | written by |
//! |---|---|---|---|
//! | `/kubepods` | the unreserved CPUs | the unreserved memory and PIDs | the container manager |
//! | `/kubepods/burstable` | the CPU requests of all Burstable pods | | the container manager |
//! | `/kubepods/besteffort` | the minimum | | the container manager |
//! | `…/pod<uid>` | the pod's CPU requests | the pod's limits, and a share of the PIDs | the runtime or its adapter; the container manager corrects drift |
//!
//! `plan` computes each cgroup's resources, and `tree` applies them with the cgroupfs or systemd driver.
//! `memory` adds the settings for swap and for protecting requested memory. `pid_budget` lowers the pods' PID limits
//! on a node that has few.

mod memory;
mod pid_budget;
pub(crate) mod plan;
#[cfg(feature = "logind")]
mod systemd;
mod tree;
mod unenforced;

pub(crate) use memory::{
    MemoryRequests, SWAP_MAX, check_host, container_protection, may_swap, pod_settings, swap_limit,
};
pub(crate) use pid_budget::{PidBudget, PodPids};
pub(crate) use plan::KUBEPODS;
pub(crate) use tree::{CgroupTree, find_cgroup, memory_ceiling};
pub(crate) use unenforced::unenforced_limits;
