//! Internal crate, without a stable API: what the kubelet and the embedded runtime need of a Linux host.
//!
//! It has cgroups, durable files, directories that a container can write to, kernel feature detection,
//! `resolv.conf` and the OCI runtime configuration. It knows nothing of pods.
#![expect(missing_docs, reason = "internal")]

pub mod cgroup;
#[cfg(target_os = "linux")]
pub mod daemon;
pub mod files;
pub mod kernel;
pub mod mount_table;
pub mod oci;
pub mod private;
pub mod resolv;
pub mod safe_dir;
pub mod sys;
pub mod usage;
pub mod user_namespace;
