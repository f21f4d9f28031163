//! Access control annotations. They fail closed: if one cannot be enforced, the routes of its Ingress are not
//! served.
//!
//! `annotations` classifies each annotation, `read` builds an [`AccessGuard`] from an Ingress's annotations,
//! and `guard` checks requests against it.

mod annotations;
mod auth_server;
mod external;
mod guard;
mod hash;
mod md5_crypt;
mod path;
mod read;
#[cfg(test)]
mod tests;
mod users;
mod watches;

pub(crate) use annotations::{NGINX_PREFIX, find_access_annotation};
pub(crate) use guard::{AccessDenied, AccessGuard, AccessRequest};
pub(crate) use path::{path_interpretations, regex_literal_prefix};
pub(crate) use read::{
    IngressLookups, UsersLookup, auth_secret, build_guard, invalid_annotation, nginx_annotation,
};
pub(crate) use watches::SecretWatches;
