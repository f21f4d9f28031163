//! An OIDC provider's signing keys (JWKS), fetched on first use.

use std::sync::Arc;
use std::time::Duration;

use kube_api_pki::token::{PublicKey, TokenError, UnverifiedToken};
use kube_api_schema::object::{list, text};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::metrics::IssuerMetrics;
use crate::net::outbound::{OutboundClient, OutboundTarget, RequestError, TargetError};

/// The timeout for fetching one document from a provider.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which keys are refetched, so that a revoked key stops verifying. Cached keys stay valid while
/// the provider is down.
const KEY_TTL: Duration = Duration::from_secs(3600);
/// The minimum interval between fetches from a provider, whatever tokens arrive.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of keys read from a JWKS, more than any real provider has.
const MAX_KEYS: usize = 256;

/// An error from fetching a document from a provider.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    /// A URL or access token from the provider is unusable.
    #[error(transparent)]
    Target(TargetError),
    #[error(transparent)]
    Request(RequestError),
    #[error("the document is that of another issuer than {expected:?}")]
    WrongIssuer { expected: String },
    #[error("the key set is not JSON")]
    MalformedKeySet(#[source] serde_json::Error),
}

/// A provider's discovery endpoint and its cached signing keys.
#[derive(Debug)]
pub(super) struct RemoteKeySet {
    issuer: String,
    /// The client for the discovery document, which names the `jwks_uri`.
    discovery: OutboundClient,
    cached: Mutex<CachedKeys>,
    /// Held during a fetch, so that concurrent requests wait and reuse its result.
    refresh_lock: Arc<tokio::sync::Mutex<()>>,
    pub(super) metrics: Arc<IssuerMetrics>,
}

#[derive(Debug, Clone, Default)]
struct CachedKeys {
    keys: Arc<[PublicKey]>,
    /// The time at which `keys` were fetched, unless no fetch has succeeded yet.
    fetched_at: Option<Instant>,
    last_attempt: LastAttempt,
}

/// The most recent attempt to fetch the keys.
#[derive(Debug, Clone, Default)]
enum LastAttempt {
    #[default]
    Never,
    Succeeded {
        at: Instant,
    },
    Failed {
        at: Instant,
        error: Arc<FetchError>,
    },
}

impl CachedKeys {
    fn verify(&self, signed: &UnverifiedToken<'_>) -> bool {
        self.keys.iter().any(|key| signed.is_signed_by(key))
    }

    fn is_fresh(&self) -> bool {
        self.fetched_at.is_some_and(|fetched| fetched.elapsed() < KEY_TTL)
    }

    fn is_provider_down(&self) -> bool {
        matches!(self.last_attempt, LastAttempt::Failed { .. })
    }

    fn can_refresh(&self) -> bool {
        match &self.last_attempt {
            LastAttempt::Never => true,
            LastAttempt::Succeeded { at } | LastAttempt::Failed { at, .. } => {
                at.elapsed() >= MIN_REFRESH_INTERVAL
            }
        }
    }
}

impl RemoteKeySet {
    /// Creates an empty key set. The `discovery` URL may differ from the issuer's default.
    pub(super) fn new(issuer: &str, discovery: OutboundTarget) -> Arc<Self> {
        let metrics = IssuerMetrics::of(issuer);
        let issuer = issuer.to_owned();
        let discovery = OutboundClient::new(discovery);
        Arc::new(Self { issuer, discovery, cached: Mutex::default(), refresh_lock: Arc::default(), metrics })
    }

    /// Returns an issuer's default discovery URL.
    pub(super) fn discovery_url(issuer: &str) -> String {
        format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
    }

    /// Creates the outbound request target for a URL that the OIDC provider returned.
    pub(super) fn target_for(&self, url: &str) -> Result<OutboundTarget, FetchError> {
        self.discovery.target.for_referenced_url(url).map_err(FetchError::Target)
    }

    /// Verifies a token's signature. An unknown key triggers a rate-limited refetch.
    pub(super) async fn verify(self: &Arc<Self>, signed: &UnverifiedToken<'_>) -> Result<(), TokenError> {
        // Stale keys are used without waiting for a fetch only if the provider is known to be down.
        let mut cached = self.cached();
        if (cached.is_fresh() || cached.is_provider_down()) && cached.verify(signed) {
            if !cached.is_fresh() && cached.can_refresh() {
                self.refresh_in_background();
            }
            return Ok(());
        }

        // Read the keys again, because another request may have fetched them while this one waited.
        let _guard = self.refresh_lock.lock().await;
        cached = self.cached();
        if cached.can_refresh() {
            cached = self.refresh(cached).await;
        }

        if cached.verify(signed) {
            return Ok(());
        }
        match cached.last_attempt {
            LastAttempt::Failed { error, .. } => Err(TokenError::Unavailable(error.to_string())),
            LastAttempt::Never | LastAttempt::Succeeded { .. } => Err(TokenError::Signature),
        }
    }

    /// Refreshes the keys in the background, so that no request waits for a provider that is known to be down.
    fn refresh_in_background(self: &Arc<Self>) {
        // If the lock is taken, a fetch is already under way.
        let Ok(guard) = Arc::clone(&self.refresh_lock).try_lock_owned() else { return };
        let this = Arc::clone(self);
        tokio::spawn(async move {
            this.refresh(this.cached()).await;
            drop(guard);
        });
    }

    fn cached(&self) -> CachedKeys {
        self.cached.lock().clone()
    }

    async fn refresh(&self, before: CachedKeys) -> CachedKeys {
        let fetched = self.fetch().await;
        let at = Instant::now();
        self.metrics.record_fetch(&fetched);

        let cached = match fetched {
            Ok(keys) => {
                CachedKeys { keys, fetched_at: Some(at), last_attempt: LastAttempt::Succeeded { at } }
            }
            Err(error) => {
                tracing::warn!(
                    issuer = self.issuer,
                    reason = %error,
                    "failed to fetch OIDC provider keys, keeping any previous ones"
                );
                CachedKeys { last_attempt: LastAttempt::Failed { at, error: Arc::new(error) }, ..before }
            }
        };
        self.cached.lock().clone_from(&cached);
        cached
    }

    /// Fetches the discovery document, and then the key set that it names.
    async fn fetch(&self) -> Result<Arc<[PublicKey]>, FetchError> {
        let discovery = self.discovery.fetch_json(FETCH_TIMEOUT).await.map_err(FetchError::Request)?;
        if text(&discovery, "/issuer") != self.issuer {
            return Err(FetchError::WrongIssuer { expected: self.issuer.clone() });
        }

        let client = OutboundClient::new(self.target_for(text(&discovery, "/jwks_uri"))?);
        let body = client.fetch(FETCH_TIMEOUT).await.map_err(FetchError::Request)?;
        let key_set: Value = serde_json::from_slice(&body).map_err(FetchError::MalformedKeySet)?;
        self.metrics.record_key_set(&body);

        Ok(list(&key_set, "/keys").iter().take(MAX_KEYS).filter_map(PublicKey::from_jwk).collect())
    }
}
