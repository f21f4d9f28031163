//! The controllers of dynamic resource allocation (DRA).
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `resourceclaim` | creating, reserving and releasing pods' ResourceClaims |
//! | `devicetainteviction` | eviction of pods whose devices are tainted |

pub(crate) mod devicetainteviction;
pub(crate) mod resourceclaim;
