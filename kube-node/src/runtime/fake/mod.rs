//! A runtime that runs nothing: containers "run" at once and for ever, or as a [`Script`] says. For tests, for hollow nodes and for machines without root.
//!
//! Containers seem to use CPU and memory: what the pod's annotations `kwok.x-k8s.io/usage-cpu` and `kwok.x-k8s.io/usage-memory` say of each, or between
//! 30 % and 70 % of what they ask for. So autoscaling can be tried without containers.
//!
//! HTTP, TCP and gRPC probes and HTTP hooks succeed without a connection, unless the script says otherwise.
//!
//! It keeps about two kilobytes for a pod of one container, writes no file unless a script gives log lines, and gives addresses out of the node's pod range.

mod images;
mod load;
mod record;
mod runtime;
mod script;
mod session;
mod state;

pub use runtime::FakeRuntime;
pub use script::{Command, Script};
