//! The CRI client against our server, and against Debian's containerd. That needs root, containerd, runc and busybox-static; says so when they are missing.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod containerd;
mod image;
mod pod;
pub(crate) mod server;
mod suite;
