//! A container runtime that starts no processes: containers behave as a [`Script`] specifies. Intended for
//! tests, hollow nodes and machines without root.
//!
//! Without a script, init containers and the containers of a Job exit with code 0 after one second, and all
//! others run until they are stopped. Logs and exec sessions without scripted output say that the container
//! is simulated. Ctrl-C, Ctrl-D or `exit` ends a terminal session.
//!
//! Containers report simulated CPU and memory usage: the values of their script, or the per-container values
//! in the pod annotations `kwok.x-k8s.io/usage-cpu` and `kwok.x-k8s.io/usage-memory`, or else 30 % to 70 % of
//! their CPU request and memory limit. This allows testing autoscaling without real containers.
//!
//! HTTP, TCP and gRPC probes and HTTP hooks succeed without a connection, unless the script says otherwise.
//!
//! The runtime uses about two kilobytes for a single-container pod, writes no files unless a script has log
//! lines, and allocates pod IPs from the node's pod CIDRs.

mod images;
mod keyed;
mod load;
mod record;
mod runtime;
mod script;
mod script_table;
mod selector;
mod session;
mod state;
mod streams;
mod terminal;

pub use runtime::FakeRuntime;
pub use script::{Command, Script};
pub use selector::Selector;
