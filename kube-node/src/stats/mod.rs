//! What the node, its pods and their containers use, as the kubelet tells it: upstream's Summary API, and metrics as text.
//!
//! | what | where it is from |
//! |---|---|
//! | containers | the [runtime](crate::seam::Runtime), which every one can say |
//! | pods, their network, page faults, throttling, block I/O, page cache, swap | cgroups of this machine, where the pod has one under upstream's name; else the containers' sum |
//! | the node | `/proc`, unless the [runtime knows better](crate::seam::Runtime::node_stats) |
//! | volumes and logs | their files, counted once a minute at most |
//!
//! `collect` asks and looks, `summary` is what comes of it, and everything between is a function from values to values: `assemble`
//! puts it together, `rates` knows how fast CPU time grows, `pages` and `cadvisor` write it down.

mod assemble;
mod cadvisor;
mod collect;
mod disks;
mod groups;
mod machine;
mod pages;
mod rates;
mod roster;
pub(crate) mod summary;
#[cfg(test)]
mod tests;
pub(crate) mod text;

pub(crate) use cadvisor::cadvisor;
pub(crate) use collect::{Collector, Detail};
pub(crate) use pages::{kubelet, resource};
pub(crate) use text::CONTENT_TYPE;
