//! An image registry client for the OCI distribution spec (Docker Registry HTTP API V2).
//!
//! The client implements only what a pull needs: manifests (following an index to the host platform) and
//! blobs. Registries are untrusted: every response has a size limit, all content is verified against its
//! digest as it streams in, credentials go only to the registry and the token service it names, and HTTPS is
//! never downgraded to HTTP.
//!
//! | module | purpose |
//! |---|---|
//! | `reference` | image references: registry, repository, and tag or digest |
//! | `access`, `config`, `endpoint` | `registries.yaml` and the endpoints it selects for an image |
//! | `sources` | falling back from one endpoint to the next |
//! | `digest` | digest verification |
//! | `error` | registry errors, worded as in containerd |
//! | `retry` | timeouts, retries and backoff |
//! | `connect` | TCP, proxy and TLS connections |
//! | `transport`, `response` | HTTP requests, redirects and size-limited responses |
//! | `redirect` | URL and redirect validation |
//! | `challenge` | `WWW-Authenticate` parsing |
//! | `auth` | registry credentials and bearer tokens |
//! | `manifest`, `blob` | fetching manifests and blobs |
//! | `download` | a blob's download file, which is read while it grows |

mod access;
mod auth;
mod blob;
mod challenge;
mod config;
mod connect;
mod digest;
mod download;
mod endpoint;
mod error;
mod manifest;
mod redirect;
mod reference;
mod response;
mod retry;
mod sources;
#[cfg(test)]
pub(super) mod tests;
mod transport;

use std::sync::atomic::{AtomicBool, Ordering};

use http::Uri;
use kube_node_seam::RegistryAuth;
use parking_lot::RwLock;

use self::{
    access::ConfiguredEndpoint,
    auth::{Credentials, TokenCache},
    endpoint::RegistryEndpoint,
    response::RegistryResponse,
    transport::{RegistryHttpClient, RegistryRequest},
};
use super::store::blocking;

pub use self::access::RegistryAccess;
pub(super) use self::{
    download::BlobDownload,
    error::RegistryError,
    manifest::ResolvedReference,
    reference::{ImageReference, is_digest},
    retry::RetryPolicy,
    sources::PullEndpoints,
};

/// The number of attempts at each registry mirror before the pull falls back to the next endpoint. Does not
/// apply to the last endpoint.
const MIRROR_ATTEMPTS: u32 = 2;

/// A registry client shared by all pulls on a node, so that tokens are cached. Each pull opens its own
/// connections, so that certificate changes take effect.
#[derive(Debug, Default)]
pub(super) struct RegistryClient {
    pub(super) access: RwLock<RegistryAccess>,
    limits: RetryPolicy,
    tokens: TokenCache,
}

impl RegistryClient {
    /// Returns the mirrors and registry to pull an image from with the given credentials.
    pub(super) async fn sources<'a>(
        &'a self,
        reference: &'a ImageReference,
        auth: Option<&RegistryAuth>,
    ) -> Result<PullEndpoints<'a>, RegistryError> {
        let (access, owned_reference) = (self.access.read().clone(), reference.clone());
        let routes = blocking(move || access.routes(&owned_reference)).await.map_err(RegistryError::Local)?;
        let last = routes.len().saturating_sub(1);
        let repository = |(number, route)| {
            let attempts = if number == last { self.limits.max_attempts } else { MIRROR_ATTEMPTS };
            self.repository(
                reference,
                route,
                auth,
                RetryPolicy { max_attempts: attempts, ..self.limits.clone() },
            )
        };
        Ok(PullEndpoints::new(routes.into_iter().enumerate().map(repository).collect()))
    }

    /// Creates the client for one endpoint. An image pull secret is sent only to the registry it names, never
    /// to its mirrors.
    fn repository<'a>(
        &'a self,
        reference: &'a ImageReference,
        route: ConfiguredEndpoint,
        auth: Option<&RegistryAuth>,
        limits: RetryPolicy,
    ) -> RepositoryClient<'a> {
        let auth = auth.filter(|_| route.endpoint.mirrored.is_none()).or(route.auth.as_ref());
        RepositoryClient {
            tokens: &self.tokens,
            transport: RegistryHttpClient::new(route.trust, self.access.read().proxies.clone(), limits),
            reference,
            credentials: Credentials::new(auth),
            is_secure: route.endpoint.is_secure.unwrap_or_default().into(),
            endpoint: route.endpoint,
        }
    }
}

/// A client for one repository at one registry endpoint.
#[derive(Debug)]
struct RepositoryClient<'a> {
    tokens: &'a TokenCache,
    transport: RegistryHttpClient,
    reference: &'a ImageReference,
    endpoint: RegistryEndpoint,
    credentials: Credentials,
    is_secure: AtomicBool,
}

impl RepositoryClient<'_> {
    fn uri(&self, kind: &str, target: &str) -> Result<Uri, RegistryError> {
        let text = self.endpoint.url(self.is_secure.load(Ordering::Relaxed), kind, target);
        text.parse().map_err(|error| RegistryError::Content(format!("{text}: {error}")))
    }

    /// Switches to TLS if this is a localhost registry that turns out to speak it. Plain HTTP is tried first,
    /// because some HTTP servers hang on a TLS handshake while waiting for the end of a request line.
    async fn switch_to_tls(&self, uri: &Uri) -> bool {
        let is_undetermined = self.endpoint.is_secure.is_none() && !self.is_secure.load(Ordering::Relaxed);
        let timeout = self.transport.limits.idle_timeout.min(self.transport.limits.connect_timeout);
        let switches = is_undetermined && connect::speaks_tls(uri, timeout).await;
        self.is_secure.fetch_or(switches, Ordering::Relaxed);
        switches
    }

    /// Sends a request. If it is redirected to another registry that requires a token, as from a vanity domain,
    /// an anonymous token is used there: the credentials are for the first registry only.
    async fn send(&self, request: RegistryRequest) -> Result<RegistryResponse, RegistryError> {
        let response = self.send_as(&self.credentials, &request).await?;
        if response.status() != http::StatusCode::UNAUTHORIZED
            || redirect::is_same_origin(&response.uri, &request.uri)
        {
            return Ok(response);
        }
        let redirected = RegistryRequest { uri: response.uri, ..request };
        Box::pin(self.send_as(&Credentials::Anonymous, &redirected)).await
    }

    /// Sends a request, and retries it once with credentials if the registry responds with an authentication
    /// challenge.
    async fn send_as(
        &self,
        credentials: &Credentials,
        request: &RegistryRequest,
    ) -> Result<RegistryResponse, RegistryError> {
        let transport = &self.transport;
        let tokens = self.tokens;
        let key = credentials.cache_key(&request.uri, &self.endpoint);
        let authorization = credentials.preemptive_header().or_else(|| tokens.get(&key));
        let response = transport.get(request, authorization.as_ref()).await?;
        if response.status() != http::StatusCode::UNAUTHORIZED || response.is_cross_origin {
            return Ok(response);
        }
        tokens.remove(&key);
        let Some(challenge) = response.challenge() else { return Ok(response) };
        let Some(token) =
            credentials.authorize(transport, &challenge, &request.uri, &self.endpoint.repository).await?
        else {
            return Ok(response);
        };
        let header = token.header.clone();
        tokens.insert(key, token);
        transport.get(request, Some(&header)).await
    }
}
