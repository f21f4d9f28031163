//! The controllers that set up and monitor nodes, and evict pods from them.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `nodeipam` | nodes' pod CIDRs |
//! | `ttl` | the TTL of kubelets' Secret and ConfigMap caches |
//! | `nodelifecycle` | heartbeats, node conditions and the taints that follow from them |
//! | `tainteviction` | eviction of pods from nodes with `NoExecute` taints |

pub(crate) mod nodeipam;
pub(crate) mod nodelifecycle;
pub(crate) mod tainteviction;
pub(crate) mod ttl;
