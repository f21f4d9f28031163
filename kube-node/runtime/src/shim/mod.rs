//! The shim: a small per-pod supervisor process that owns the pod's namespaces and containers and survives
//! kubelet restarts.
//!
//! Creating a container requires `fork`, which is unsafe in a multithreaded process: a lock held by another
//! thread stays locked in the child forever. The kubelet therefore never forks. It re-executes itself as
//! a fork server, which forks one shim per pod. [`maybe_run`], called first in `main`, detects that from
//! `argv[0]` and takes over before any thread exists.
//!
//! ```
//! // The first line of `main`:
//! kube_node_runtime::shim::maybe_run();
//! // Then build the async runtime, start the kubelet, and so on.
//! ```
//!
//! The shim is a single-threaded `poll` loop over its socket and its processes' stdio streams and pidfds. It
//! creates and holds the pod's network, IPC and UTS namespaces, starts containers from OCI bundles, and
//! writes their logs in the CRI format. Each exit is saved to a state file before it is reported, so nothing
//! is lost while the kubelet is down. Requires Linux 5.12.
//!
//! | module | purpose |
//! |---|---|
//! | `protocol` | requests, replies, events and their framing on the shim's socket |
//! | `client`, `launcher` | the kubelet's side: [`ShimClient`], and [`start`], which executes a shim |
//! | `fork_server` | the process that forks shims, so that they share memory |
//! | `entry` | shim startup: namespaces, session, cgroup and socket |
//! | `server` | the shim's event loop |
//! | `conn` | a client connection, with framing and bounded buffers |
//! | `descriptor` | passing a socket or a pipe to the kubelet |
//! | `task` | a container init or exec process and its stdio streams |
//! | [`oci`] | the subset of the OCI runtime spec that the shim reads |
//! | `container` | starting containers and exec processes |
//! | `pause` | the pause process, PID 1 of a shared PID namespace |
//! | `users` | the pod's user namespace |
//! | `processes` | the processes of containers on a node without cgroups |
//! | `node` | the namespaces of a rootless node, and probes of the host |
//! | `log` | CRI log files |
//! | `seal` | protecting the shim's binary from containers |
//! | `seccomp` | compiling seccomp profiles to BPF |
//! | `sys` | syscall wrappers that need `unsafe` |

mod client;
mod conn;
mod container;
mod descriptor;
mod entry;
mod fork_server;
mod launcher;
mod log;
pub mod node;
mod pause;
pub(crate) mod processes;
mod protocol;
mod seal;
mod seccomp;
mod server;
mod sys;
mod task;
mod users;

pub use client::{ShimClient, ShimStream, ShimWriter};
pub use entry::{PROGRAM_NAME, maybe_run, maybe_run_with};
pub use kube_node_host::oci;
pub use launcher::start;
pub(crate) use launcher::{CURRENT_EXE, ShimLauncher};
pub use protocol::{
    Event, Exit, Frame, Overlay, Reply, Request, ShimConfig, ShimContainerStatus, ShimStatus, StartContainer,
    StartExec, Streams,
};
