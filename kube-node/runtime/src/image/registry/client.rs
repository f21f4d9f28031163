//! The registry client that all pulls on a node share.

use std::sync::atomic::AtomicBool;

use kube_node_seam::RegistryAuth;
use parking_lot::RwLock;

use super::access::ConfiguredEndpoint;
use super::auth::Credentials;
use super::token_cache::TokenCache;
use super::transport::RegistryHttpClient;
use super::{ImageReference, PullEndpoints, RegistryAccess, RegistryError, RepositoryClient, RetryPolicy};
use crate::image::store::blocking;

/// The number of attempts at each registry mirror before the pull falls back to the next endpoint. Does not
/// apply to the last endpoint.
const MIRROR_ATTEMPTS: u32 = 2;

/// A registry client shared by all pulls on a node, so that tokens are cached. Each pull opens its own
/// connections, so that certificate changes take effect.
#[derive(Debug, Default)]
pub(crate) struct RegistryClient {
    pub(crate) access: RwLock<RegistryAccess>,
    pub(super) limits: RetryPolicy,
    pub(super) tokens: TokenCache,
}

impl RegistryClient {
    /// Returns the mirrors and registry to pull an image from with the given credentials.
    pub(crate) async fn sources<'a>(
        &'a self,
        reference: &'a ImageReference,
        pull_secret: Option<&RegistryAuth>,
    ) -> Result<PullEndpoints<'a>, RegistryError> {
        let access = self.access.read().clone();
        let owned_reference = reference.clone();
        let endpoints =
            blocking(move || access.endpoints(&owned_reference)).await.map_err(RegistryError::Local)?;

        let last = endpoints.len().saturating_sub(1);
        let mut repositories = Vec::new();
        for (index, endpoint) in endpoints.into_iter().enumerate() {
            let max_attempts = if index == last { self.limits.max_attempts } else { MIRROR_ATTEMPTS };
            let limits = RetryPolicy { max_attempts, ..self.limits.clone() };
            repositories.push(self.repository(reference, endpoint, pull_secret, limits));
        }
        Ok(PullEndpoints::new(repositories))
    }

    /// Creates the client for one endpoint.
    fn repository<'a>(
        &'a self,
        reference: &'a ImageReference,
        configured: ConfiguredEndpoint,
        pull_secret: Option<&RegistryAuth>,
        limits: RetryPolicy,
    ) -> RepositoryClient<'a> {
        let ConfiguredEndpoint { endpoint, auth, tls } = configured;

        // An image pull secret is sent only to the registry it names, never to its mirrors.
        let is_mirror = endpoint.mirrored.is_some();
        let auth = if is_mirror { auth.as_ref() } else { pull_secret.or(auth.as_ref()) };

        let proxies = self.access.read().proxies.clone();
        RepositoryClient {
            tokens: &self.tokens,
            transport: RegistryHttpClient::new(tls, proxies, limits),
            reference,
            credentials: Credentials::new(auth),
            is_secure: AtomicBool::new(endpoint.is_secure.unwrap_or(false)),
            endpoint,
        }
    }
}
