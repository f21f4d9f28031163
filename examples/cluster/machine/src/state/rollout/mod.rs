//! The records of a rollout, which takes a changed setting or binary to one machine after the other.
//!
//! | record | stored in | written by |
//! |---|---|---|
//! | [`Rollout`] | the ConfigMap `kube-system/cluster-rollout` | control plane nodes and commands |
//! | [`NodeReport`] | an annotation of each Node | its machine |
//! | [`LocalRollout`] | `rollout.json` | its machine |
//!
//! Two releases exchange these records during an upgrade, so a new field needs a default.

mod cached_nodes;
mod local;
mod node;
mod record;

pub use local::rejected_settings;
pub(crate) use local::{FILE, LocalRollout, Rejection, Trial};
pub(crate) use node::{BinaryCheck, InstalledBinary, NodeFacts, NodeReport, TrialState};
pub(crate) use record::{CONFIG_MAP, Change, Phase, Rollout, describe, new_id};
