//! The state that the kubelet's components share: its pods, the API objects that they refer to, events and metrics.

pub(crate) mod events;
pub(crate) mod metrics;
pub(crate) mod objects;
pub(crate) mod pod_data;
pub(crate) mod pod_table;
pub(crate) mod termination_stages;
