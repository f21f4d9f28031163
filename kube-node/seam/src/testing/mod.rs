//! Contract suites and in-memory fakes, which `kube_node::testing` documents.
#![expect(clippy::unwrap_used, reason = "a suite reports by panicking")]

mod fake_network;
mod fake_storage;
mod image;
mod network;
mod rule;
mod runtime;
mod storage;

pub use fake_network::FakeNetwork;
pub use fake_storage::FakeStorage;
pub use image::{ABSENT_IMAGE, image_suite};
pub use kube_shared_base::contract::Suite;
pub use network::{NetworkHarness, network_checks, network_suite};
pub use runtime::{MachineHarness, RuntimeHarness, Workload, machine_checks, runtime_checks, runtime_suite};
pub use storage::{StorageHarness, storage_checks, storage_suite};
