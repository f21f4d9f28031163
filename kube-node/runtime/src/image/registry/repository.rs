//! Sends authenticated requests to one repository at one registry endpoint.

use std::sync::atomic::{AtomicBool, Ordering};

use http::{StatusCode, Uri};

use super::auth::Credentials;
use super::connect::speaks_tls;
use super::endpoint::{RegistryEndpoint, Resource};
use super::redirect::is_same_origin;
use super::response::RegistryResponse;
use super::token_cache::TokenCache;
use super::transport::{RegistryHttpClient, RegistryRequest};
use super::{ImageReference, RegistryError};

/// A client for one repository at one registry endpoint.
#[derive(Debug)]
pub(super) struct RepositoryClient<'a> {
    pub(super) tokens: &'a TokenCache,
    pub(super) transport: RegistryHttpClient,
    pub(super) reference: &'a ImageReference,
    pub(super) endpoint: RegistryEndpoint,
    pub(super) credentials: Credentials,
    /// Whether requests use TLS. For a localhost endpoint, [`switch_to_tls`](Self::switch_to_tls) may set it.
    pub(super) is_secure: AtomicBool,
}

impl RepositoryClient<'_> {
    /// Returns the URI of a manifest or blob.
    pub(super) fn uri(&self, resource: Resource<'_>) -> Result<Uri, RegistryError> {
        let url = self.endpoint.url(self.is_secure.load(Ordering::Relaxed), resource);
        url.parse().map_err(|error| RegistryError::Content(format!("{url}: {error}")))
    }

    /// Switches to TLS if this is a localhost registry that turns out to speak it, and returns whether it did.
    /// Plain HTTP is tried first, because some HTTP servers hang on a TLS handshake while waiting for the end of a
    /// request line.
    pub(super) async fn switch_to_tls(&self, uri: &Uri) -> bool {
        if self.endpoint.is_secure.is_some() || self.is_secure.load(Ordering::Relaxed) {
            return false;
        }

        let limits = &self.transport.limits;
        if !speaks_tls(uri, limits.idle_timeout.min(limits.connect_timeout)).await {
            return false;
        }

        tracing::debug!(
            endpoint = self.endpoint.authority,
            "the local registry speaks TLS, switching to HTTPS"
        );
        self.is_secure.store(true, Ordering::Relaxed);
        true
    }

    /// Sends a request. If it is redirected to another registry that requires a token, as from a vanity domain,
    /// an anonymous token is used there: the credentials are for the first registry only.
    pub(super) async fn send(&self, request: RegistryRequest) -> Result<RegistryResponse, RegistryError> {
        let response = self.send_as(&self.credentials, &request).await?;
        if response.status() != StatusCode::UNAUTHORIZED || is_same_origin(&response.uri, &request.uri) {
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
        let key = credentials.cache_key(&request.uri, &self.endpoint);
        let authorization = credentials.preemptive_header().or_else(|| self.tokens.get(&key));
        let response = self.transport.get(request, authorization.as_ref()).await?;

        // A challenge from another origin is not answered, because it would choose where the credentials go.
        if response.status() != StatusCode::UNAUTHORIZED || response.is_cross_origin {
            return Ok(response);
        }

        // The registry has rejected the cached token, if there was one.
        self.tokens.remove(&key);
        let Some(challenge) = response.challenge() else { return Ok(response) };
        let repository = &self.endpoint.repository;
        let token = credentials.authorize(&self.transport, &challenge, &request.uri, repository).await?;
        let Some(token) = token else { return Ok(response) };

        let header = token.header.clone();
        self.tokens.insert(key, token);
        self.transport.get(request, Some(&header)).await
    }
}
