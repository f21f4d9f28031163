//! Contract test suites and in-memory fakes for the [plugin interfaces](crate).
//!
//! Requires the `testing` feature.
//!
//! A suite panics on a contract violation, with a message that states what was expected. The
//! suites start no backends themselves: a harness supplies everything that an implementation needs.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//! use kube_node_seam::testing::{FakeNetwork, FakeStorage, NetworkHarness, StorageHarness, network_suite, storage_suite};
//!
//! network_suite(&NetworkHarness::new(Arc::new(FakeNetwork::default()), ["/netns/a", "/netns/b"])).await;
//!
//! let scratch = std::env::temp_dir().join(format!("kube-node-doc-{}", std::process::id()));
//! let storage = FakeStorage::new("fake.example.com", scratch.join("volumes"));
//! storage_suite(&StorageHarness::new(Arc::new(storage), "data", scratch.join("node"))).await;
//! # std::fs::remove_dir_all(scratch)?;
//! # Ok(())
//! # }
//! ```
//!
//! A runtime whose images include a shell can run the suite with shell scripts as workloads; other runtimes
//! define their own workloads in a [`RuntimeHarness`]:
//!
//! ```no_run
//! # async fn check(runtime: std::sync::Arc<dyn kube_node_seam::Runtime>, scratch: std::path::PathBuf) {
//! use kube_node_seam::testing::{RuntimeHarness, image_suite, runtime_checks, runtime_suite};
//!
//! let image = "docker.io/library/busybox:latest";
//! let harness = RuntimeHarness::with_shell(runtime.clone(), image, &["sh"], scratch);
//! runtime_suite(&harness).await;
//! // Or a selection, while `exec` and `attach` are unfinished.
//! runtime_checks().skip(&["streams"]).run(&harness).await;
//! image_suite(&*runtime.images(), image).await;
//! # }
//! ```
//!
//! A runtime for a real machine also runs [`machine_checks`], whose [`MachineHarness`] opens it several times.
#![expect(clippy::unwrap_used, reason = "a suite reports by panicking")]

mod fake_network;
mod fake_storage;
mod image;
mod network;
mod runtime;
mod storage;

pub use fake_network::FakeNetwork;
pub use fake_storage::FakeStorage;
pub use image::{ABSENT_IMAGE, image_suite};
pub use kube_shared_base::contract::Suite;
pub use network::{NetworkHarness, network_checks, network_suite};
pub use runtime::{MachineHarness, RuntimeHarness, Workload, machine_checks, runtime_checks, runtime_suite};
pub use storage::{StorageHarness, storage_checks, storage_suite};
