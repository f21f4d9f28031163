//! The webhook token authenticator.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_http::user::User;
use kube_api_pki::token::TokenError;
use serde::Deserialize;
use serde_json::json;

use super::ReviewVersion;
use super::cache::WebhookResponseCache;
use super::send::{ReviewError, send_review};
use crate::net::outbound::{KubeconfigMode, OutboundClient, OutboundTarget};
use crate::policy::auth::configuration::ConfigurationError;
use crate::policy::auth::{TokenAuthenticator, TokenOwner};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Authenticates tokens that no earlier authenticator recognizes by sending a `TokenReview` to a webhook.
#[derive(Debug)]
pub struct TokenWebhook {
    client: OutboundClient,
    version: ReviewVersion,
    cache: WebhookResponseCache<Option<TokenOwner>>,
    cache_ttl: Duration,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TokenReviewStatus {
    authenticated: bool,
    user: ReviewedUserInfo,
    audiences: Option<Vec<String>>,
    error: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ReviewedUserInfo {
    username: String,
    uid: String,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Vec<String>>>,
}

impl TokenWebhook {
    /// Creates an authenticator for the webhook that a kubeconfig describes. Responses are cached for `cache_ttl`.
    ///
    /// # Errors
    /// Returns [`ConfigurationError::Connection`] if the kubeconfig describes no usable server.
    pub fn new(
        kubeconfig: &Path,
        version: ReviewVersion,
        cache_ttl: Duration,
    ) -> Result<Self, ConfigurationError> {
        let target = OutboundTarget::from_kubeconfig(kubeconfig, KubeconfigMode::Strict)
            .map_err(|error| ConfigurationError::Connection(error.to_string()))?;
        Ok(Self {
            client: OutboundClient::new(target),
            version,
            cache: WebhookResponseCache::default(),
            cache_ttl,
        })
    }
}

impl TokenReviewStatus {
    /// Returns the token's owner, `None` for an unknown token, or the webhook's error for a rejected token.
    fn into_owner(self) -> Result<Option<TokenOwner>, TokenError> {
        if !self.authenticated {
            return if self.error.is_empty() { Ok(None) } else { Err(TokenError::Claims(self.error)) };
        }
        let ReviewedUserInfo { username: name, uid, groups, extra } = self.user;
        let groups = groups.unwrap_or_default();
        let extra = extra.unwrap_or_default();
        let audiences = self.audiences.filter(|audiences| !audiences.is_empty());
        Ok(Some(TokenOwner { user: User { name, uid, groups, extra }, audiences }))
    }
}

#[async_trait]
impl TokenAuthenticator for TokenWebhook {
    async fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let version = format!("authentication.k8s.io/{}", self.version.name());
        let spec = json!({"token": token, "audiences": audiences});
        let review = json!({"apiVersion": version, "kind": "TokenReview", "metadata": {}, "spec": spec});

        // The whole review is the key, because the answer also depends on the audiences.
        let cache_key = review.to_string();
        if let Some(cached) = self.cache.get(cache_key.as_bytes()) {
            return Ok(cached);
        }

        let status = send_review(&self.client, &review, TIMEOUT).await.map_err(unavailable)?;
        let size = status.to_string().len();
        let status: Option<TokenReviewStatus> = kube_api_values::json::from_value(status)
            .map_err(|error| unavailable(ReviewError::Malformed(error)))?;

        let owner = status.unwrap_or_default().into_owner()?;
        self.cache.put(cache_key.as_bytes(), owner.clone(), size, self.cache_ttl);
        Ok(owner)
    }
}

fn unavailable(error: ReviewError) -> TokenError {
    TokenError::Unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_review_status_yields_user_and_audiences() {
        let read = |status: serde_json::Value| {
            serde_json::from_value::<TokenReviewStatus>(status).unwrap().into_owner()
        };
        let user = json!({"username": "ann", "uid": "1", "groups": ["g"], "extra": {"k": ["v"]}});
        let owner = read(json!({"authenticated": true, "user": user, "audiences": ["a"]})).unwrap().unwrap();
        assert_eq!((owner.user.name.as_str(), owner.audiences), ("ann", Some(vec!["a".to_owned()])));
        assert_eq!(owner.user.extra["k"], ["v"]);
        assert_eq!(read(json!({"user": {"username": "ann", "groups": null}})), Ok(None));
        assert_eq!(read(json!({"error": "no"})), Err(TokenError::Claims("no".to_owned())));
    }
}
