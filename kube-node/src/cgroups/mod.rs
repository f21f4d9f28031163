//! The cgroups above those of containers, as a kubelet has them:
//!
//! | cgroup | CPU weight | limits | written by |
//! |---|---|---|---|
//! | `/kubepods` | the CPUs that are not reserved | the memory and process IDs that are not reserved | `keeper` |
//! | `/kubepods/burstable` | the requests of its pods | | `keeper` |
//! | `/kubepods/besteffort` | the least | | `keeper` |
//! | `…/pod<uid>` | its requests | its limits | the runtime or its adapter; `keeper` reconciles them |
//!
//! `plan` says what each should have, and `tree` writes it by either driver.

mod keeper;
mod plan;
#[cfg(feature = "logind")]
mod systemd;
mod tree;

pub(crate) use keeper::keep;
pub(crate) use plan::ALL_PODS;
pub(crate) use tree::{Tree, find, memory_left};
