//! A built-in OCI container runtime, so that no external runtime has to be installed.
//!
//! [`EmbeddedRuntime`] implements [`Runtime`](kube_node_seam::Runtime) on top of three independently usable
//! parts: [`image`](crate::image) (the image store), [`shim`](crate::shim) (the per-pod process that runs
//! containers) and a [`NetworkPlugin`](kube_node_seam::NetworkPlugin), normally
//! [`RoutedNetwork`](crate::network::RoutedNetwork). All state is stored in files under the data directory,
//! so killing the process loses nothing: the shims keep running, and the next [`open`](EmbeddedRuntime::open)
//! reconnects to their sockets.
//!
//! Requires root, Linux 5.13, overlayfs and cgroups (v1, v2 or hybrid). Binaries that use the runtime must
//! call [`shim::maybe_run`](crate::shim::maybe_run) first.
//!
//! | module | responsibility |
//! |---|---|
//! | `config` | [`EmbeddedConfig`] |
//! | `data_dir` | the data directory's permissions, and the refusal of a copy |
//! | `record` | on-disk state of sandboxes and containers |
//! | `runtime` | startup, adoption of running pods, and the `Runtime` implementation |
//! | `sandbox`, `container` | sandbox and container lifecycle |
//! | `netns_link` | a pod's network namespace under a path that network plugins can see |
//! | `signal` | the names of stop signals |
//! | `unprivileged` | changes to the OCI runtime spec on a rootless node |
//! | `watch` | events from shims |
//! | `streams`, `session`, `pod_socket`, `stdin_pipe` | exec, attach and port-forward streams |
//! | `metrics` | resource usage |
//! | `bundle` | the OCI bundle from which a shim starts a container |
//! | `apparmor` | the default AppArmor profile, and profile selection |
//! | `spec` | conversion of a container's configuration to an OCI runtime spec |
//! | `handler` | RuntimeClass handlers, and the CDI devices that a container requests |
//! | `identity`, `image_file` | user and group lookup in an image |
//! | `capability` | Linux capabilities of containers |
//! | `seccomp` | seccomp profiles |
//! | `orphans` | cleanup of sandboxes and containers whose state files are lost |
//!
//! All state is in one directory that only root can access. State files are replaced atomically; a file that
//! is corrupt nonetheless is moved to `damaged/`, and its sandbox or container is stopped.

mod apparmor;
mod bundle;
mod capability;
mod config;
mod container;
mod data_dir;
mod handler;
mod identity;
mod image_file;
mod metrics;
mod netns_link;
mod orphans;
mod pod_socket;
mod record;
mod runtime;
mod sandbox;
mod seccomp;
mod session;
mod signal;
mod spec;
mod stdin_pipe;
mod streams;
mod unprivileged;
mod watch;

pub use config::EmbeddedConfig;
pub use runtime::{EmbeddedRuntime, image_store};
