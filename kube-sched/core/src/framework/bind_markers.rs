//! Stand-ins for the PreBind and Bind extension points without the feature `client`.
//!
//! Nothing is bound then, but the in-tree plugins still take part in these points, so that a profile or
//! `KubeSchedulerConfiguration` is valid with and without the feature. Other crates must not implement them.

#[doc(hidden)]
pub trait PreBind: Send + Sync {}

#[doc(hidden)]
pub trait Bind: Send + Sync {}
