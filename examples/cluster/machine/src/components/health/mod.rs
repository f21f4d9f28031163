//! A machine's health as one value: a list of [`Condition`]s, each with its cause and remedy.
//!
//! Most conditions follow from facts that any process can gather, so `cluster status` and `cluster doctor` find them
//! even if the machine's process is stopped. The others, such as a failed backup, are known only to the part that
//! failed, which reports them to the [`HealthBoard`]. Reading the value never needs a write to the disk or the store.
//!
//! | module | purpose |
//! |---|---|
//! | `condition`, `reason` | the value, and the table of known faults |
//! | `facts`, `observe`, `leaders` | what is known about a machine, and the I/O that gathers it |
//! | `checks` | pure functions from facts to conditions |
//! | `board`, `tracker`, `monitor` | the running process's value, its transitions, and the loop that updates it |
//! | `publish`, `socket`, `metrics` | the Node's annotation and Events, the local socket, and the metrics |

mod board;
pub(crate) mod checks;
mod condition;
pub(crate) mod facts;
mod leaders;
mod metrics;
mod monitor;
pub(crate) mod observe;
mod publish;
mod reason;
pub(crate) mod socket;
mod tracker;

pub(crate) use board::HealthBoard;
pub use condition::{Condition, MachineHealth, set_build};
pub(crate) use condition::{build, printable};
pub(crate) use monitor::monitor;
pub(crate) use reason::Reason;
