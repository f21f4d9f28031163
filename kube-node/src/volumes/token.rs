//! Service account tokens for pods, renewed before they expire.

use kube_ctrl_informer::Field;
use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec, TokenRequestStatus},
    core::v1::{Pod, ServiceAccount},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, Client, api::PostParams};
use parking_lot::Mutex;

use crate::{Clock, Error, Result, pod::spec::pod_ref};

const DEFAULT_LIFE: i64 = 3600;
/// A token is renewed after this share of its life.
const RENEW_AFTER: f64 = 0.8;
/// But at the latest when it is so old.
const OLDEST: SignedDuration = SignedDuration::from_hours(24);

/// Pod uid, audience, lifetime.
type Key = (String, String, i64);

#[derive(Clone)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) expires: Timestamp,
    /// When it should be asked for again.
    pub(super) renew: Timestamp,
}

/// Hands out tokens, asking the API server only when the one at hand gets old.
pub(super) struct Tokens {
    client: Client,
    clock: Clock,
    known: Mutex<HashMap<Key, Token>>,
}

impl Tokens {
    pub(super) fn new(client: Client, clock: Clock) -> Self {
        Self { client, clock, known: Mutex::default() }
    }

    /// A token of the pod's service account that lasts so many seconds.
    pub(super) async fn token(&self, pod: &Pod, audience: &str, life: Option<i64>) -> Result<Token> {
        let (uid, life) = (pod.metadata.uid.clone().unwrap_or_default(), life.unwrap_or(DEFAULT_LIFE));
        let (key, now) = ((uid, audience.to_owned(), life), self.clock.now());
        if let Some(known) = self.known.lock().get(&key).filter(|known| known.renew > now).cloned() {
            return Ok(known);
        }
        let (text, expires) = self.request(pod, audience, life).await?;
        let token = Token {
            text,
            expires,
            renew: now + expires.duration_since(now).min(OLDEST).mul_f64(RENEW_AFTER),
        };
        self.known.lock().insert(key, token.clone());
        Ok(token)
    }

    async fn request(&self, pod: &Pod, audience: &str, life: i64) -> Result<(String, Timestamp)> {
        let whose = pod_ref(pod);
        let account = pod
            .spec
            .as_ref()
            .and_then(|s| s.service_account_name.clone())
            .unwrap_or_else(|| "default".to_owned());
        #[allow(clippy::needless_update, reason = "1.37 has a field more")]
        let spec = TokenRequestSpec {
            audiences: Field::of(Vec::from_iter((!audience.is_empty()).then(|| audience.to_owned()))),
            expiration_seconds: Some(life),
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: Some(whose.name),
                uid: Some(whose.uid),
            }),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest { spec: Field::of(spec), ..TokenRequest::default() };
        let api: Api<ServiceAccount> = Api::namespaced(self.client.clone(), &whose.namespace);
        let answer: TokenRequest =
            api.create_subresource("token", &account, &PostParams::default(), &request).await?;
        let issued = |status: TokenRequestStatus| {
            Some((status.token.given()?.clone(), Option::<&Time>::from(&status.expiration_timestamp)?.0))
        };
        answer
            .status
            .and_then(issued)
            .ok_or_else(|| Error::Failed("the API server returned no token".to_owned()))
    }

    /// Forgets the tokens of a pod.
    pub(super) fn forget(&self, uid: &str) {
        self.known.lock().retain(|(pod, ..), _| pod != uid);
    }
}
