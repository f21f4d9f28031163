//! Integration tests that run the binaries as child processes.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod apiserver;
mod bench;
mod binary;
mod certs;
mod engines;
#[cfg(feature = "etcd-client")]
mod etcd_client;
mod process;
mod quota;
mod store_group;
