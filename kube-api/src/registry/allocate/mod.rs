//! ClusterIP and NodePort allocation for Services.
//!
//! The store is the source of truth. Each allocated IP and NodePort has a record, which is created before the
//! Service is written and deleted after it. API servers that share a store therefore never give one value to
//! two Services. [`slot`] and [`pool`] make the decisions, and [`transaction`] and [`records`] access the
//! store. In a store shared with upstream, NodePorts use a [`bitmap`] instead of records.

mod allocation;
mod bitmap;
mod families;
mod pool;
mod ranges;
mod records;
mod slot;
mod transaction;

pub(crate) use pool::ServiceIpPortRanges;
