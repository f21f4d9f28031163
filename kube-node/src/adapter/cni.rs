//! Adapters between the pod network interface and
//! [CNI](https://github.com/containernetworking/cni/blob/main/SPEC.md) 1.1, in both directions.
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
//! - The first file in the configuration directory is used, and is read again for every pod. The network is
//!   not ready while there is no such file, the file is invalid, a plugin is missing or `STATUS` fails.
//! - Plugins get the capabilities `portMappings`, `bandwidth`, `ipRanges` (the node's pod CIDRs) and
//!   `io.kubernetes.cri.pod-annotations`, and the `K8S_POD_*` arguments.
//! - `DEL` and `CHECK` use the configuration that the `ADD` used, even after a restart.
//! - A failed `ADD` is rolled back on every plugin. If the rollback fails too, the sandbox can still be
//!   removed, and garbage collection retries the `DEL`.
//! - Garbage collection runs periodically: `DEL` for attachments whose network namespace is gone, then `GC`. No other runtime may
//!   use a network of the same name on the node, unless the configuration has `disableGC`.
//! - When garbage collection starts, it runs `CHECK` on every attachment. A failure is logged, and does not
//!   stop the pod.
//!
//! | module | purpose |
//! |---|---|
//! | `config`, `network`, `gc` | [`CniConfig`], [`CniNetwork`] and its garbage collection |
//! | `convert` | pure conversions between the pod network types and CNI's |
//! | `server`, `plugin`, `wire` | [`CniServer`], the plugin binary, and the protocol between them |
//! | `chain` | a network behind its own plugin, to which others can chain |
//! | `runtime_dirs` | where containerd looks for plugins |

pub(crate) mod chain;
mod config;
mod convert;
mod gc;
mod network;
mod plugin;
pub(crate) mod runtime_dirs;
mod server;
mod wire;

pub use config::CniConfig;
pub use network::CniNetwork;
pub use plugin::{conflist, run_plugin};
pub use server::CniServer;
