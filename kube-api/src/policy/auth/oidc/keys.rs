//! An OIDC provider's signing keys (JWKS), fetched on first use.

use std::sync::Arc;
use std::time::Duration;

use kube_api_pki::token::{PublicKey, TokenError, UnverifiedToken};
use kube_api_schema::object::text;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::metrics::IssuerMetrics;
use crate::net::outbound::{OutboundClient, OutboundTarget};

/// The timeout for fetching one document from a provider.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which keys are refetched, so that a revoked key stops verifying. Cached keys stay valid while
/// the provider is down.
const KEY_TTL: Duration = Duration::from_secs(3600);
/// The minimum interval between fetches from a provider, whatever tokens arrive.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of keys read from a JWKS, more than any real provider has.
const MAX_KEYS: usize = 256;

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
    fetched_at: Option<Instant>,
    /// The time of the last fetch attempt, and its error if it failed.
    last_attempt: Option<Instant>,
    last_error: Option<String>,
}

impl CachedKeys {
    fn verify(&self, signed: &UnverifiedToken<'_>) -> bool {
        self.keys.iter().any(|key| signed.is_signed_by(key))
    }

    fn is_fresh(&self) -> bool {
        self.fetched_at.is_some_and(|fetched| fetched.elapsed() < KEY_TTL)
    }

    fn can_refresh(&self) -> bool {
        self.last_attempt.is_none_or(|last_attempt| last_attempt.elapsed() >= MIN_REFRESH_INTERVAL)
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
    pub(super) fn target_for(&self, url: &str) -> Result<OutboundTarget, String> {
        self.discovery.target.for_referenced_url(url)
    }

    /// Verifies a token's signature. An unknown key triggers a rate-limited refetch.
    pub(super) async fn verify(self: &Arc<Self>, signed: &UnverifiedToken<'_>) -> Result<(), TokenError> {
        let mut cached = self.cached();
        if (cached.is_fresh() || cached.last_error.is_some()) && cached.verify(signed) {
            if !cached.is_fresh() && cached.can_refresh() {
                self.refresh_in_background();
            }
            return Ok(());
        }
        let _guard = self.refresh_lock.lock().await;
        cached = self.cached();
        if cached.can_refresh() {
            cached = self.refresh(cached).await;
        }
        match cached.last_error {
            _ if cached.verify(signed) => Ok(()),
            Some(reason) => Err(TokenError::Unavailable(reason)),
            None => Err(TokenError::Signature),
        }
    }

    /// Refreshes the keys in the background, so that no request waits for a provider that is known to be down.
    fn refresh_in_background(self: &Arc<Self>) {
        let (Ok(guard), this) = (Arc::clone(&self.refresh_lock).try_lock_owned(), Arc::clone(self)) else {
            return;
        };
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
        let last_attempt = Some(Instant::now());
        self.metrics.record_fetch(&fetched);
        let cached = match fetched {
            Ok(keys) => CachedKeys { keys, fetched_at: last_attempt, last_attempt, last_error: None },
            Err(reason) => {
                tracing::warn!(issuer = self.issuer, reason, "failed to fetch OIDC provider keys");
                CachedKeys { last_attempt, last_error: Some(reason), ..before }
            }
        };
        self.cached.lock().clone_from(&cached);
        cached
    }

    async fn fetch(&self) -> Result<Arc<[PublicKey]>, String> {
        let document = self.discovery.fetch_json(FETCH_TIMEOUT).await?;
        if text(&document, "/issuer") != self.issuer {
            return Err(format!("the document is that of another issuer than {:?}", self.issuer));
        }
        let keys = OutboundClient::new(self.target_for(text(&document, "/jwks_uri"))?);
        let document = keys.fetch(FETCH_TIMEOUT).await?;
        let keys: Value = serde_json::from_slice(&document).map_err(|_| "the key set is not JSON")?;
        self.metrics.record_key_set(&document);
        let keys = keys.get("keys").and_then(Value::as_array).into_iter().flatten().take(MAX_KEYS);
        Ok(keys.filter_map(PublicKey::from_jwk).collect())
    }
}
