//! Merges the caller's configuration with the data directory's records and the host's facts.
//!
//! A start passes through [`AwaitingCidrs`] and [`AwaitingSettings`] to a [`ResolvedMachine`], because the stored
//! CIDRs and settings can be read only once the store is open.
//!
//! | module | purpose |
//! |---|---|
//! | `stages`, `stored`, `ranges`, `custom_runtime` | the drivers, which get records from `state` and facts from `host` |
//! | `settings`, `setting_owners`, `membership`, `cluster_dns` | decisions, without I/O |
//! | `rollout` | the changed settings that a machine tries or rejects |
//! | `resolved_machine`, `specs` | the result, and each component's part of it |

pub(crate) mod cluster_dns;
pub(crate) mod custom_runtime;
pub(crate) mod membership;
pub(crate) mod ranges;
mod resolved_machine;
pub(crate) mod rollout;
pub(crate) mod setting_owners;
pub(crate) mod settings;
pub(crate) mod specs;
mod stages;
pub(crate) mod stored;

pub(crate) use resolved_machine::ResolvedMachine;
pub(crate) use stages::{AwaitingCidrs, AwaitingSettings, StartupFacts, worker};
