//! Merges the caller's configuration with the data directory's records and the host's facts.

pub(crate) mod cluster_dns;
pub(crate) mod membership;
pub(crate) mod ranges;
pub(crate) mod setting_owners;
pub(crate) mod settings;
mod stored;
