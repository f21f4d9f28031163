//! Names of the maps and sets. Like chain names, they avoid `nft` keywords, since `nft` could not list them
//! otherwise.

pub(super) const SERVICES: &str = "services";
pub(super) const CHAINS: &str = "steps";
pub(super) const TARGETS: &str = "targets";
pub(super) const INSIDE: &str = "inside";
pub(super) const OUTSIDE: &str = "outside";
pub(super) const ENDPOINTS: &str = "endpoints";
pub(super) const MEMBERS: &str = "members";
pub(super) const AFFINITY: &str = "affinity";
pub(super) const HAIRPIN: &str = "hairpin";
pub(super) const ADDRESSES: &str = "addresses";
pub(super) const GUARDED: &str = "guarded";
pub(super) const SOURCES: &str = "sources";
