//! Signs service account tokens through an external signer, so that the private key never reaches this server.
//!
//! The signer's public keys are fetched again when it says so, and when a token names an unknown key. The last keys
//! stay in use while it is unavailable.

mod client;
mod error;
mod keys;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api_pki::token::{Claims, PublicKey, UnverifiedToken};
use kube_api_storage::grpc::GrpcError;
use parking_lot::{Mutex, RwLock};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use client::SignerClient;
pub(super) use error::SignerError;
use keys::SignerKeys;

/// How long startup waits for the signer, which may start at the same time, and how often it asks.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const STARTUP_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before a failed refresh of the keys is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The cap on the signer's refresh hint.
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The shortest lifetime that a TokenRequest may ask for, which the signer has to support.
const MIN_LIFETIME_SECONDS: i64 = 600;

/// An external signer and its cached public keys.
#[derive(Debug)]
pub(crate) struct ExternalSigner {
    client: SignerClient,
    issuer: String,
    /// The longest lifetime of a token that the signer supports.
    pub(crate) max_lifetime: Duration,
    keys: RwLock<Arc<SignerKeys>>,
    next_refresh: Mutex<Instant>,
    /// Held during a fetch, so that the signer gets one at a time however many tokens name unknown keys.
    fetch_lock: tokio::sync::Mutex<()>,
    fetches_started: AtomicU64,
}

impl ExternalSigner {
    /// Connects to the signer and fetches its keys. They are refreshed until the result is dropped.
    pub(super) async fn start(socket: &str, issuer: &str) -> Result<Arc<Self>, SignerError> {
        let client = SignerClient::new(socket);
        let seconds = wait_for_max_lifetime(&client).await?;
        if seconds < MIN_LIFETIME_SECONDS {
            return Err(SignerError::LifetimeTooShort { seconds });
        }

        let signer = Arc::new(Self {
            client,
            issuer: issuer.to_owned(),
            max_lifetime: Duration::from_secs(seconds.unsigned_abs()),
            keys: RwLock::default(),
            next_refresh: Mutex::new(Instant::now()),
            fetch_lock: tokio::sync::Mutex::default(),
            fetches_started: AtomicU64::default(),
        });
        wait_for_keys(&signer).await?;
        tokio::spawn(refresh_loop(Arc::downgrade(&signer)));
        Ok(signer)
    }

    pub(super) async fn sign(&self, claims: &Claims) -> Result<String, SignerError> {
        let claims = Claims { iss: self.issuer.clone(), ..claims.clone() };
        let payload = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&claims).map_err(SignerError::EncodeClaims)?);
        let response = self.client.sign(payload.clone()).await?;

        // Third parties could not verify a token whose key is not published.
        let key_id = keys::signing_key_id(&response)?;
        if self.keys_with(&key_id).await.is_verify_only(&key_id) {
            return Err(SignerError::UnpublishedKey { key_id });
        }
        Ok(format!("{}.{payload}.{}", response.header, response.signature))
    }

    pub(super) async fn verify(&self, token: &str, parsed: &UnverifiedToken<'_>) -> bool {
        self.keys_with(parsed.key_id()).await.verify(token, parsed)
    }

    pub(super) fn published_keys(&self) -> Vec<PublicKey> {
        self.keys().published()
    }

    /// Returns the time until the keys are fetched again.
    pub(super) fn time_to_refresh(&self) -> Duration {
        self.next_refresh.lock().saturating_duration_since(Instant::now())
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        self.client.register_metrics(registry);
    }

    fn keys(&self) -> Arc<SignerKeys> {
        Arc::clone(&self.keys.read())
    }

    /// Returns the keys, after refreshing them if they lack this ID.
    async fn keys_with(&self, id: &str) -> Arc<SignerKeys> {
        if !id.is_empty() && !self.keys().contains(id) {
            self.refresh().await;
        }
        self.keys()
    }

    /// Fetches the keys, or shares the result of a fetch that starts after this call.
    async fn refresh(&self) {
        let started = self.fetches_started.load(Ordering::SeqCst);
        let _only_fetch = self.fetch_lock.lock().await;

        // The count has changed if another fetch began while this call waited for the lock.
        if self.fetches_started.load(Ordering::SeqCst) != started {
            return;
        }
        self.fetches_started.fetch_add(1, Ordering::SeqCst);

        if let Err(error) = self.fetch_keys().await {
            tracing::warn!(
                %error,
                "failed to fetch the external token signer's keys, keeping the previous ones"
            );
        }
    }

    async fn fetch_keys(&self) -> Result<(), SignerError> {
        let response = self.client.fetch_keys().await?;

        // Unchanged keys are not replaced, so that their cache of verified tokens is kept.
        let fetched = SignerKeys::parse(&response)?;
        if !fetched.is_same(&self.keys()) {
            *self.keys.write() = Arc::new(fetched);
        }

        let hint = Duration::from_secs(response.refresh_hint_seconds.unsigned_abs());
        *self.next_refresh.lock() = Instant::now() + hint.min(MAX_REFRESH_INTERVAL);
        Ok(())
    }
}

async fn wait_for_max_lifetime(client: &SignerClient) -> Result<i64, GrpcError> {
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    (|| client.max_lifetime_seconds())
        .retry(startup_backoff())
        .when(|_| Instant::now() < deadline)
        .notify(|error, _| tracing::debug!(%error, "waiting for the external token signer"))
        .await
}

async fn wait_for_keys(signer: &ExternalSigner) -> Result<(), SignerError> {
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    (|| signer.fetch_keys())
        .retry(startup_backoff())
        .when(|error: &SignerError| error.is_transient() && Instant::now() < deadline)
        .notify(|error, _| tracing::debug!(%error, "waiting for the external token signer's keys"))
        .await
}

/// Returns the backoff of the calls at startup, which a deadline ends rather than a number of attempts.
fn startup_backoff() -> ConstantBuilder {
    ConstantBuilder::new().with_delay(STARTUP_RETRY_INTERVAL).without_max_times()
}

async fn refresh_loop(signer: Weak<ExternalSigner>) {
    while let Some(signer) = signer.upgrade() {
        if signer.time_to_refresh().is_zero() {
            signer.refresh().await;
        }
        // The refresh is still due if it failed. Another fetch may shorten the hint, so the sleep is capped too.
        let remaining = signer.time_to_refresh();
        let delay = if remaining.is_zero() { RETRY_INTERVAL } else { remaining.min(RETRY_INTERVAL) };

        // This task must not keep the signer alive while it sleeps.
        drop(signer);
        tokio::time::sleep(delay).await;
    }
}
