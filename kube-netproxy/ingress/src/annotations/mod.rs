//! The ingress-nginx annotations: reading them from an Ingress, and applying them to a request.
//!
//! A new annotation is also listed in `options::ANNOTATIONS` or, if it restricts access, in `classify`. Otherwise it
//! is reported as ignored or unsupported.
//!
//! | module | purpose |
//! |---|---|
//! | `pattern`, `template`, `reader` | regular expressions, nginx variables, and the values of annotations |
//! | `canary`, `limits` | `canary-*`, and the `limit-*` annotations for requests |
//! | `options` | rewrites, redirects, timeouts, retries, CORS and affinity |
//! | `client_auth` | authentication by client certificate |
//! | `classify` | which annotations are supported, ignored or refused |
//! | `access`, `acme` | source ranges, basic and external authentication, and the exemption for ACME |

pub(crate) mod access;
pub(crate) mod acme;
pub(crate) mod canary;
#[cfg(test)]
mod changelog_tests;
pub(crate) mod classify;
pub(crate) mod client_auth;
pub(crate) mod limits;
pub(crate) mod options;
pub(crate) mod pattern;
pub(crate) mod reader;
pub(crate) mod template;
