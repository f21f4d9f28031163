//! The values of HTTP and TLS that all layers share: parsing, normalizing and checking them. It does no I/O and
//! knows no routes.
//!
//! | module | purpose |
//! |---|---|
//! | `host`, `path`, `request_target` | the host and path of a request |
//! | `headers`, `header_edits` | hop-by-hop headers, upgrades and cookies, and changes to headers |
//! | `origin`, `listener_key` | where a client comes from, and the socket that it reached |
//! | `pem` | the certificates, keys and revocation lists in Secrets and ConfigMaps |
//! | `distinguished_name`, `client_ca`, `client_certificate` | client certificates, and verifying them against a CA |

pub(crate) mod client_ca;
pub(crate) mod client_certificate;
pub(crate) mod distinguished_name;
pub(crate) mod header_edits;
pub(crate) mod headers;
pub(crate) mod host;
pub(crate) mod listener_key;
pub(crate) mod origin;
pub(crate) mod path;
pub(crate) mod pem;
pub(crate) mod request_target;
