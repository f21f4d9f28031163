//! Access control annotations. They fail closed: if one cannot be enforced, the routes of its Ingress are not
//! served.
//!
//! `read` builds [`IngressAccessRules`] from an Ingress's annotations, and `rules` checks requests against them.

mod auth_server;
mod external;
mod hash;
mod host;
mod md5_crypt;
mod read;
mod rules;
#[cfg(test)]
mod tests;
mod users;

pub(crate) use host::{HostRestriction, may_restrict_host};
pub(crate) use read::{BasicAuthUsersLookup, IngressReferenceLookups, auth_secret, build_guard};
pub(crate) use rules::{AccessDenied, AccessRequest, IngressAccessRules, ServedHost};
pub(crate) use users::{AuthSecretFormat, BasicAuthUsers};
