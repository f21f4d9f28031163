//! The keys of a provider, fetched when they are first needed.

use std::sync::Arc;
use std::time::Duration;

use kube_api_pki::token::{PublicKey, Signed, TokenError};
use kube_api_schema::object::text;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::net::outbound::{Client, Target};

/// How long one document may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// After this time keys are fetched again, so that a withdrawn one stops verifying. While the provider is down they stay good.
const GOOD: Duration = Duration::from_secs(3600);
/// How soon a provider is asked again, whatever tokens come.
const PAUSE: Duration = Duration::from_secs(10);
/// More keys than any provider has.
const MAX_KEYS: usize = 256;

/// Where a provider publishes its keys, and those that are known.
#[derive(Debug)]
pub(super) struct Keys {
    issuer: String,
    /// The document that says where the keys are.
    document: Client,
    known: Mutex<Known>,
    /// Whoever asks the provider has it; others wait and find what came.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Clone, Default)]
struct Known {
    keys: Arc<[PublicKey]>,
    fetched: Option<Instant>,
    /// When the provider was last asked, and why that failed, if it did.
    asked: Option<Instant>,
    failure: Option<String>,
}

impl Known {
    fn verify(&self, signed: &Signed<'_>) -> bool {
        self.keys.iter().any(|key| signed.is_by(key))
    }

    fn is_fresh(&self) -> bool {
        self.fetched.is_some_and(|fetched| fetched.elapsed() < GOOD)
    }

    fn may_ask(&self) -> bool {
        self.asked.is_none_or(|asked| asked.elapsed() >= PAUSE)
    }
}

impl Keys {
    /// `document` may stand elsewhere than the issuer says.
    pub(super) fn new(issuer: &str, document: Target) -> Arc<Self> {
        let (issuer, document) = (issuer.to_owned(), Client::new(document));
        Arc::new(Self { issuer, document, known: Mutex::default(), turn: Arc::default() })
    }

    /// Where an issuer's discovery document usually is.
    pub(super) fn discovery_url(issuer: &str) -> String {
        format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
    }

    /// A URL that the provider has named.
    pub(super) fn referred(&self, url: &str) -> Result<Target, String> {
        self.document.target.referred(url)
    }

    /// Whether the provider has signed a token. A key that is not known yet is a reason to ask, but not often.
    pub(super) async fn verify(self: &Arc<Self>, signed: &Signed<'_>) -> Result<(), TokenError> {
        let mut known = self.known();
        if (known.is_fresh() || known.failure.is_some()) && known.verify(signed) {
            if !known.is_fresh() && known.may_ask() {
                self.ask_meanwhile();
            }
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        known = self.known();
        if known.may_ask() {
            known = self.ask(known).await;
        }
        match known.failure {
            _ if known.verify(signed) => Ok(()),
            Some(reason) => Err(TokenError::Unavailable(reason)),
            None => Err(TokenError::Signature),
        }
    }

    /// No request waits for a provider that is known to be down.
    fn ask_meanwhile(self: &Arc<Self>) {
        let (Ok(turn), this) = (Arc::clone(&self.turn).try_lock_owned(), Arc::clone(self)) else { return };
        tokio::spawn(async move {
            this.ask(this.known()).await;
            drop(turn);
        });
    }

    fn known(&self) -> Known {
        self.known.lock().clone()
    }

    async fn ask(&self, before: Known) -> Known {
        let (fetched, asked) = (self.fetch().await, Some(Instant::now()));
        let known = match fetched {
            Ok(keys) => Known { keys, fetched: asked, asked, failure: None },
            Err(reason) => {
                tracing::warn!(issuer = self.issuer, reason, "failed to fetch OIDC provider keys");
                Known { asked, failure: Some(reason), ..before }
            }
        };
        self.known.lock().clone_from(&known);
        known
    }

    async fn fetch(&self) -> Result<Arc<[PublicKey]>, String> {
        let document = self.document.document(TIMEOUT).await?;
        if text(&document, "/issuer") != self.issuer {
            return Err(format!("the document is that of another issuer than {:?}", self.issuer));
        }
        let keys = Client::new(self.referred(text(&document, "/jwks_uri"))?);
        let keys = keys.document(TIMEOUT).await?;
        let keys = keys.get("keys").and_then(Value::as_array).into_iter().flatten().take(MAX_KEYS);
        Ok(keys.filter_map(PublicKey::from_jwk).collect())
    }
}
