//! OCI containers run by this crate itself: no container runtime has to be installed.
//!
//! [`EmbeddedRuntime`] implements [`Runtime`](kube_node_seam::Runtime) over three parts that are usable alone: [`image`](crate::image) (what
//! containers are made of), [`shim`](crate::shim) (the process per pod that runs them) and a
//! [`NetworkPlugin`](kube_node_seam::NetworkPlugin), normally [`RoutedNetwork`](crate::network::RoutedNetwork). It keeps what it knows in files
//! below its data folder and holds nothing that a killed process could lose: supervisors go on without it, and the next
//! [`open`](EmbeddedRuntime::open) finds them by their sockets.
//!
//! Needs root, Linux 5.12, overlayfs and cgroups (v1, v2 or both). Programs that use it call [`shim::maybe_run`](crate::shim::maybe_run) first.
//!
//! | module | what |
//! |---|---|
//! | `config` | [`EmbeddedConfig`] |
//! | `record` | what is kept on disk about sandboxes and containers |
//! | `runtime` | opening, adoption, and the seam's methods |
//! | `sandbox`, `container` | the life of each |
//! | `watch` | events from supervisors |
//! | `session` | exec, attach and port-forward streams |
//! | `bundle` | what a supervisor starts a container from |
//! | `apparmor` | the default profile, and which one a container gets |
//! | `spec` | a container's configuration as an OCI runtime specification |
//! | `identity` | users and groups of an image |
//! | `capability` | capabilities |
//! | `seccomp` | profiles of system calls |
//! | `lost` | the end of what has no record any more |
//!
//! Everything is below one folder that nobody but root can enter. Records are replaced as a whole; one that is damaged all the same goes to `damaged/`,
//! and what it described is ended.
//!
//! Devices by names of the Container Device Interface are those that the files in [`EmbeddedConfig::cdi_spec_dirs`] describe.
//!
//! Seccomp profiles are those of other container runtimes, the default one too. Where the kernel has AppArmor and `apparmor_parser` is installed, containers
//! get the profile `kube-default` unless they are privileged or name another. User namespaces need Linux 5.19. There are no SELinux labels.
//!
//! Each `VOLUME` of an image is a folder of the container's own with a copy of what the image has there, unless it is in a mount of the pod.

mod apparmor;
mod bundle;
mod capability;
mod config;
mod container;
mod identity;
mod lost;
mod record;
mod runtime;
mod sandbox;
mod seccomp;
mod session;
mod spec;
mod watch;

pub use config::EmbeddedConfig;
pub use runtime::EmbeddedRuntime;
