//! The pod network seam over [CNI](https://github.com/containernetworking/cni/blob/main/SPEC.md) 1.1, in both directions.
//!
//! [`CniNetwork`] is a [`NetworkPlugin`](crate::seam::NetworkPlugin) that runs the plugins of a CNI configuration, as containerd
//! would. [`CniServer`] and [`run_plugin`] turn any `NetworkPlugin` into a CNI plugin for containerd or CRI-O.
//!
//! ```no_run
//! # async fn example() -> kube_node::Result<()> {
//! use kube_node::adapter::cni::{CniConfig, CniNetwork};
//! use kube_node::seam::NetworkPlugin;
//!
//! let network = CniNetwork::new(CniConfig::new("/var/lib/my-node/cni"))?;
//! network.configure(&["10.244.0.0/24".parse().expect("a CIDR")]).await?;
//! println!("{:?}", network.ready().await?);
//! # Ok(())
//! # }
//! ```
//!
//! # Rules of [`CniNetwork`]
//! - The first file of the configuration directory counts, and is read anew for every pod. The network is not ready while there is
//!   none, it is invalid, a plugin is missing or `STATUS` fails.
//! - Plugins get the capabilities `portMappings`, `bandwidth`, `ipRanges` (the node's pod CIDRs) and
//!   `io.kubernetes.cri.pod-annotations`, and the `K8S_POD_*` arguments.
//! - `DEL` and `CHECK` use the configuration of the `ADD`, also after a restart.
//! - A failed `ADD` is rolled back on every plugin. If that fails too, the sandbox may go, and garbage collection retries the `DEL`.
//! - Garbage collection runs periodically: `DEL` for attachments whose network namespace is gone, then `GC`. No other runtime may
//!   use a network of the same name on the node, unless the configuration has `disableGC`.
//! - At its start every attachment gets a `CHECK`. A failure is logged, and stops no pod.
//!
//! | module | what |
//! |---|---|
//! | `config`, `network`, `gc` | [`CniConfig`], [`CniNetwork`] and its garbage collection |
//! | `convert` | between the seam's values and CNI's: pure |
//! | `server`, `plugin`, `wire` | [`CniServer`], the binary's side, and what they exchange |
//! | `runtime_dirs` | [`RuntimeDirs`]: where containerd looks for plugins |

mod config;
mod convert;
mod gc;
mod network;
mod plugin;
mod runtime_dirs;
mod server;
mod wire;

pub use config::CniConfig;
pub use network::CniNetwork;
pub use plugin::{conflist, run_plugin};
pub use runtime_dirs::RuntimeDirs;
pub use server::CniServer;
