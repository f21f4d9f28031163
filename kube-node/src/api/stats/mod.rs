//! Resource usage of the node, its pods and their containers, served as upstream's Summary API and as
//! Prometheus metrics.
//!
//! | stats | source |
//! |---|---|
//! | containers | the [runtime](crate::seam::Runtime); every implementation provides them |
//! | pods, pod network, page faults, throttling, block I/O, page cache, swap | this machine's cgroups, if the pod has one under upstream's name; otherwise the sum of its containers |
//! | the node | `/proc`, unless the [runtime reports node stats](crate::seam::RuntimeMetrics::node_stats) |
//! | volumes and logs | their files, measured at most once a minute |
//!
//! `collect` does the I/O, and `summary` defines the result. The rest is pure: `assemble` builds the summary,
//! `rates` computes CPU usage rates, and `prometheus` and `cadvisor` render it as metrics.

mod assemble;
mod cadvisor;
mod cgroups;
mod collect;
mod container_cache;
mod disk_usage;
mod procfs;
mod prometheus;
mod rates;
pub(crate) mod summary;
#[cfg(test)]
mod tests;

pub(crate) use cadvisor::cadvisor_metrics;
pub(crate) use collect::{StatsCollector, SummaryScope};
pub(crate) use prometheus::{kubelet_metrics, resource_metrics};
