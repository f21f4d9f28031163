//! Tests of the embedded runtime, its shim, images and network with real containers. They need root, and each
//! creates its own host network namespace so that the machine's network is untouched.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod cni;
mod confinement;
mod container;
mod cri;
mod data_dir;
mod devices;
mod differential;
mod disk;
mod dual_stack;
mod exec;
mod fork_server;
mod image_config;
mod isolation;
mod mesh;
mod mounts;
mod network;
mod node;
mod records;
mod recovery;
mod stream;
mod suite;
mod user_namespaces;
mod volumes;

/// Not a real test: the other tests start this binary as their pod shim, with this test's name and with
/// the name of the shim or of its fork server as `argv[0]`.
#[test]
fn supervisor_entry() {
    kube_node::shim::maybe_run();
}
