//! An image registry client for the OCI distribution spec (Docker Registry HTTP API V2).
//!
//! The client implements only what a pull needs: manifests (following an index to the host platform) and
//! blobs. Registries are untrusted: every response has a size limit, all content is verified against its
//! digest as it streams in, credentials go only to the registry and the token service it names, and HTTPS is
//! never downgraded to HTTP.
//!
//! | module | purpose |
//! |---|---|
//! | `client` | the client that all pulls on a node share |
//! | `repository` | authenticated requests to one repository at one endpoint |
//! | `reference` | image references: registry, repository, and tag or digest |
//! | `access`, `config`, `endpoint` | `registries.yaml` and the endpoints it selects for an image |
//! | `sources` | falling back from one endpoint to the next |
//! | `digest` | digest verification |
//! | `error` | registry errors, worded as in containerd |
//! | `retry` | timeouts, retries and backoff |
//! | `connect`, `tls` | TCP, proxy and TLS connections |
//! | `transport`, `response` | HTTP requests, redirects and size-limited responses |
//! | `redirect` | URL and redirect validation |
//! | `challenge` | `WWW-Authenticate` parsing |
//! | `auth`, `token`, `token_cache` | registry credentials and bearer tokens |
//! | `manifest`, `blob` | fetching manifests and blobs |
//! | `download` | a blob's download file, which is read while it grows |

mod access;
mod auth;
mod blob;
mod challenge;
mod client;
mod config;
mod connect;
mod digest;
mod download;
mod endpoint;
mod error;
mod manifest;
mod redirect;
mod reference;
mod repository;
mod response;
mod retry;
mod sources;
#[cfg(test)]
pub(super) mod tests;
mod tls;
mod token;
mod token_cache;
mod transport;

pub use self::access::RegistryAccess;
use self::repository::RepositoryClient;
pub(super) use self::{
    client::RegistryClient, digest::is_digest, download::BlobDownload, error::RegistryError,
    manifest::ResolvedReference, reference::ImageReference, retry::RetryPolicy, sources::PullEndpoints,
};
