//! Tests of the CRI client against our CRI server and against Debian's containerd. The containerd tests need
//! root, containerd, runc and busybox-static, and report a skip if any is missing.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

pub(crate) mod containerd;
mod image;
mod pod;
pub(crate) mod server;
mod suite;
