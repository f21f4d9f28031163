//! Contract suites for the traits in [`seam`](crate::seam), and fakes of a network and a storage plugin. Requires the
//! `testing` feature.
//!
//! A suite panics with the name of each failed check and the rule that the backend broke. Every call of the backend
//! has a deadline of a minute. A suite starts no backend itself: a harness supplies it, with all that it needs.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//! use kube_node::testing::{FakeNetwork, FakeStorage, NetworkHarness, StorageHarness, network_suite, storage_suite};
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
//! # async fn check(runtime: std::sync::Arc<dyn kube_node::seam::Runtime>, scratch: std::path::PathBuf) {
//! use kube_node::testing::{RuntimeHarness, image_suite, runtime_checks, runtime_suite};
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

pub use kube_node_seam::testing::{
    ABSENT_IMAGE, FakeNetwork, FakeStorage, MachineHarness, NetworkHarness, RuntimeHarness, StorageHarness,
    Suite, Workload, image_suite, machine_checks, network_checks, network_suite, runtime_checks,
    runtime_suite, storage_checks, storage_suite,
};
