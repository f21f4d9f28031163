//! A container runtime that needs no daemon, runc or CNI binaries. Requires the `embedded` feature.
//!
//! It needs root, Linux 5.13, overlayfs and cgroups (v1, v2 or hybrid). All state is in files under the data
//! directory, and each pod has a supervisor process, so pods outlive the program: the next
//! [`open`](EmbeddedRuntime::open) adopts them.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use kube_node::network::{NetworkConfig, RoutedNetwork};
//! use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
//! use kube_node::seam::Runtime;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // The supervisor of each pod is this executable.
//!     kube_node::shim::maybe_run();
//!
//!     tokio::runtime::Runtime::new()?.block_on(async {
//!         let network = RoutedNetwork::open(NetworkConfig::new("/var/lib/my-node/network".into()))?;
//!         let config = EmbeddedConfig::new("/var/lib/my-node/runtime".into(), Arc::new(network));
//!         let runtime = EmbeddedRuntime::open(config).await?;
//!         runtime.images().pull("busybox", None).await?;
//!         Ok(())
//!     })
//! }
//! ```
//!
//! Container Device Interface (CDI) device names are resolved with the spec files in
//! [`EmbeddedConfig::cdi_spec_dirs`].
//!
//! Seccomp profiles, including the default, are the same as in other container runtimes. If the kernel has
//! AppArmor and `apparmor_parser` is installed, containers get the `kube-default` profile unless they are
//! privileged or request another. User namespaces require Linux 5.19. SELinux labels are not supported.
//!
//! Each `VOLUME` of an image becomes a per-container directory, initialized with the image's content at that
//! path, unless a pod mount covers the path.

pub use kube_node_runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
