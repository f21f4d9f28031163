//! ServiceAccount tokens for pods, renewed before they expire.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec},
    core::v1::{Pod, ServiceAccount},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, Client, api::PostParams};
use kube_ctrl_informer::Field;
use parking_lot::Mutex;

use crate::{
    Clock, Error, Result,
    host::locks::KeyedLocks,
    pod::{spec::pod_ref, uid::PodUid},
};

const DEFAULT_EXPIRATION_SECONDS: i64 = 3600;
/// A token is renewed after this fraction of its lifetime.
const RENEW_AFTER: f64 = 0.8;
/// The maximum lifetime that the renewal time is computed from, so that long-lived tokens are renewed within a day.
const MAX_TTL: SignedDuration = SignedDuration::from_hours(24);
/// The delay before a failed renewal is repeated. The old token is used until it expires.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Hash)]
struct ServiceAccountTokenKey {
    pod_uid: PodUid,
    audience: String,
    lifetime_seconds: i64,
}

#[derive(Clone)]
pub(super) struct ServiceAccountToken {
    pub(super) text: String,
    pub(super) expires: Timestamp,
    /// When the token should be renewed.
    pub(super) renew_at: Timestamp,
}

/// Caches ServiceAccount tokens, and sends a TokenRequest only when the cached token is due for renewal.
pub(super) struct TokenManager {
    client: Client,
    clock: Clock,
    cache: Mutex<HashMap<ServiceAccountTokenKey, ServiceAccountToken>>,
    /// Lets volumes that need the same token share one request.
    locks: KeyedLocks<ServiceAccountTokenKey>,
}

impl TokenManager {
    pub(super) fn new(client: Client, clock: Clock) -> Self {
        Self { client, clock, cache: Mutex::default(), locks: KeyedLocks::default() }
    }

    /// Returns a token for the pod's ServiceAccount with the given audience and lifetime in seconds.
    pub(super) async fn token(
        &self,
        pod: &Pod,
        audience: &str,
        lifetime: Option<i64>,
    ) -> Result<ServiceAccountToken> {
        let lifetime_seconds = lifetime.unwrap_or(DEFAULT_EXPIRATION_SECONDS);
        let key = ServiceAccountTokenKey {
            pod_uid: PodUid::of(pod),
            audience: audience.to_owned(),
            lifetime_seconds,
        };
        let _guard = self.locks.lock(&key).await;

        let now = self.clock.now();
        let cached = self.cache.lock().get(&key).cloned();
        if let Some(cached) = &cached
            && cached.renew_at > now
        {
            return Ok(cached.clone());
        }

        let (text, expires) = match (self.request(pod, audience, lifetime_seconds).await, cached) {
            (Err(error), Some(cached)) if cached.expires > self.clock.now() => {
                tracing::warn!(pod = %pod_ref(pod), %error, "failed to renew a ServiceAccount token, keeping the old one");
                return Ok(ServiceAccountToken { renew_at: self.clock.now() + RETRY_DELAY, ..cached });
            }
            (result, _) => result?,
        };

        let ttl = expires.duration_since(now).min(MAX_TTL);
        let token = ServiceAccountToken { text, expires, renew_at: now + ttl.mul_f64(RENEW_AFTER) };
        self.cache.lock().insert(key, token.clone());
        Ok(token)
    }

    /// Requests a token that is bound to the pod, and returns it with its expiry.
    async fn request(&self, pod: &Pod, audience: &str, lifetime: i64) -> Result<(String, Timestamp)> {
        let reference = pod_ref(pod);
        let account =
            pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default");
        let audiences = if audience.is_empty() { Vec::new() } else { vec![audience.to_owned()] };

        #[allow(clippy::needless_update, reason = "1.37 has a field more")]
        let spec = TokenRequestSpec {
            audiences: Field::of(audiences),
            expiration_seconds: Some(lifetime),
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: Some(reference.name),
                uid: Some(reference.uid),
            }),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest { spec: Field::of(spec), ..TokenRequest::default() };
        let api: Api<ServiceAccount> = Api::namespaced(self.client.clone(), &reference.namespace);
        let response: TokenRequest =
            api.create_subresource("token", account, &PostParams::default(), &request).await?;

        if let Some(status) = &response.status
            && let Some(token) = status.token.given()
            && let Some(Time(expires)) = Option::<&Time>::from(&status.expiration_timestamp)
        {
            return Ok((token.clone(), *expires));
        }
        Err(Error::Failed("the API server returned no token".to_owned()))
    }

    /// Drops the cached tokens of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.cache.lock().retain(|key, _| key.pod_uid.as_str() != uid);
    }
}
