//! Starts containers and executes additional processes in them. Must be called only from the single-threaded shim.
//!
//! The shim forks an intermediate process, which joins the container's cgroup, selects its PID namespace,
//! forks again (only children enter a PID namespace) and exits. The grandchild becomes the container process
//! and is reparented to the shim. Errors along the way are sent back as text over a socket that closes on
//! `exec`.
//!
//! The container's filesystem is untrusted: every path is resolved component by component under its root
//! ([`resolve`]), every mount is created detached and attached to the resolved file descriptor, and no name
//! is resolved twice. The setup processes are non-dumpable, so that other processes in a shared PID namespace
//! cannot inspect them, and their binary is mounted read-only ([`seal`](super::seal)).
//!
//! | module | purpose |
//! |---|---|
//! | `start` | the steps that start a container's init process |
//! | `exec` | the steps that start an exec process |
//! | `spawn`, `channel` | the double fork and the children's startup messages |
//! | `rootfs` | setting up and pivoting into the container's rootfs |
//! | `resolve` | safe path resolution under a root |
//! | `layers`, `mounts`, `copy`, `cgroup_view`, `masks`, `devices` | the mounts, volumes and devices in the rootfs |
//! | `stdio`, `terminal` | stdio streams and the pty |
//! | `credentials`, `apparmor` | user, groups, capabilities and the AppArmor profile |
//! | `keyring` | keeping containers from the keys of the node and of each other |
//! | `hooks` | OCI hooks |
//! | `program` | the working directory, `PATH` lookup and `exec` |
//! | `error` | the errors of all these steps |

mod apparmor;
mod cgroup_view;
mod channel;
mod copy;
mod credentials;
mod devices;
mod error;
mod exec;
mod hooks;
mod host_device;
mod keyring;
mod layers;
mod masks;
mod mounts;
mod program;
mod resolve;
mod rootfs;
mod spawn;
mod start;
mod stdio;
mod terminal;

use error::{ErrorContext, Result};

pub(super) use error::SetupError;
pub(super) use exec::{ExecTarget, exec};
pub(super) use hooks::NodeNamespaces;
pub(super) use rootfs::drop_privileges_and_rootfs;
pub(super) use start::{run_poststop_hooks, start};
