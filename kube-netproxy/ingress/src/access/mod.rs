//! Access annotations: each is honoured, or the routes of its Ingress are not served.
//!
//! `annotations` says what an annotation means, `read` makes a [`Guard`] of all that an Ingress has, and `guard` judges a request by it.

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

pub(crate) use annotations::{NGINX, restricting};
pub(crate) use guard::{Guard, Refusal, Request};
pub(crate) use path::{pattern_prefix, readings};
pub(crate) use read::{Lookup, Lookups, auth_secret, invalid, read, value};
pub(crate) use watches::AuthSecrets;
