//! The webhook authorizer.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_http::user::User;
use serde::Deserialize;

use super::ReviewVersion;
use super::cache::WebhookResponseCache;
use super::conditions::{AuthzMatchConditions, MatchConditionsError};
use super::review::{build_review, review_spec};
use super::send::{ReviewError, send_review};
use crate::net::log_throttle::LogThrottle;
use crate::net::outbound::{KubeconfigMode, OutboundClient, OutboundTarget};
use crate::policy::auth::configuration::ConfigurationError;
use crate::policy::auth::{Authorizer, Decision, Request, RuleList};

/// Requests of this many bytes or more are not cached, so that a client cannot use them to exhaust memory.
const MAX_CACHED_REQUEST_BYTES: usize = 10_000;

/// Settings of an authorization webhook.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WebhookSettings {
    /// The webhook's name in log messages. Default: `default`.
    pub name: String,
    /// The `SubjectAccessReview` version to send. Default: `v1`.
    pub version: ReviewVersion,
    /// The timeout of one webhook request. Default: 30 s.
    pub timeout: Duration,
    /// The cache TTL for allow decisions. Default: 5 min.
    pub authorized_time: Duration,
    /// The cache TTL for all other decisions. Default: 30 s.
    pub unauthorized_time: Duration,
    /// Whether to deny requests when the webhook call fails. Otherwise the next authorizer decides. Default:
    /// `false`.
    pub denies_on_failure: bool,
    /// CEL expressions over `request`, the review spec, that must all be true for the webhook to be called.
    /// Default: none.
    pub match_conditions: Vec<String>,
}

impl Default for WebhookSettings {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            version: ReviewVersion::V1,
            timeout: Duration::from_secs(30),
            authorized_time: Duration::from_secs(300),
            unauthorized_time: Duration::from_secs(30),
            denies_on_failure: false,
            match_conditions: Vec::new(),
        }
    }
}

/// Authorizes requests by sending a `SubjectAccessReview` to a webhook.
pub struct WebhookAuthorizer {
    client: OutboundClient,
    settings: WebhookSettings,
    conditions: AuthzMatchConditions,
    cache: WebhookResponseCache<Decision>,
}

impl fmt::Debug for WebhookAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookAuthorizer").field("settings", &self.settings).finish_non_exhaustive()
    }
}

#[derive(Debug, Deserialize)]
struct SubjectAccessReviewStatus {
    #[serde(default)]
    allowed: bool,
    #[serde(default)]
    denied: bool,
    #[serde(default)]
    reason: String,
}

impl From<SubjectAccessReviewStatus> for Decision {
    fn from(status: SubjectAccessReviewStatus) -> Self {
        let reason = status.reason.into();
        if status.denied {
            Self::Deny(reason)
        } else if status.allowed {
            Self::Allow(reason)
        } else {
            Self::NoOpinion(reason)
        }
    }
}

/// A failure to get a decision, to which [`WebhookSettings::denies_on_failure`] applies.
#[derive(Debug, thiserror::Error)]
enum AuthorizeError {
    #[error(transparent)]
    MatchConditions(#[from] MatchConditionsError),
    #[error(transparent)]
    Review(#[from] ReviewError),
}

impl WebhookAuthorizer {
    /// Creates an authorizer for the webhook that a kubeconfig describes.
    ///
    /// # Errors
    /// Fails if the kubeconfig describes no usable server, or if a match condition is invalid.
    pub fn new(kubeconfig: &Path, settings: WebhookSettings) -> Result<Self, ConfigurationError> {
        let mut errors = Vec::new();
        let conditions =
            AuthzMatchConditions::new(&settings.match_conditions, "matchConditions", &mut errors);
        if !errors.is_empty() {
            return Err(ConfigurationError::Fields(errors));
        }
        let target = OutboundTarget::from_kubeconfig(kubeconfig, KubeconfigMode::Strict)
            .map_err(|error| ConfigurationError::Connection(error.to_string()))?;
        Ok(Self {
            client: OutboundClient::new(target),
            settings,
            conditions,
            cache: WebhookResponseCache::default(),
        })
    }

    async fn try_authorize(&self, request: &Request) -> Result<Decision, AuthorizeError> {
        let spec = review_spec(request);
        if !self.conditions.matches(&spec)? {
            return Ok(Decision::NoOpinion(Arc::default()));
        }

        let cache_key = spec.to_string();
        if let Some(cached) = self.cache.get(cache_key.as_bytes()) {
            return Ok(cached);
        }

        let review = build_review(&spec, self.settings.version);
        let status = send_review(&self.client, &review, self.settings.timeout).await?;
        let status: SubjectAccessReviewStatus =
            kube_api_values::json::from_value(status).map_err(ReviewError::Malformed)?;
        let decision = Decision::from(status);

        if cache_key.len() < MAX_CACHED_REQUEST_BYTES {
            let WebhookSettings { authorized_time, unauthorized_time, .. } = self.settings;
            let ttl = if decision.is_allowed() { authorized_time } else { unauthorized_time };
            self.cache.put(cache_key.as_bytes(), decision.clone(), decision.reason().len(), ttl);
        }
        Ok(decision)
    }
}

#[async_trait]
impl Authorizer for WebhookAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        let error = match self.try_authorize(request).await {
            Ok(decision) => return decision,
            Err(error) => error,
        };

        // While the webhook is down, every uncached request fails in the same way.
        static THROTTLE: LogThrottle = LogThrottle::new();
        let WebhookSettings { name, denies_on_failure, .. } = &self.settings;
        if THROTTLE.allows() {
            tracing::error!(
                name,
                %error,
                denies_on_failure,
                "authorization webhook call failed, applying its failure policy"
            );
        }

        if *denies_on_failure { Decision::Deny(Arc::default()) } else { Decision::NoOpinion(Arc::default()) }
    }

    async fn rules(&self, _user: &User, _namespace: &str) -> RuleList {
        let error = "webhook authorizer does not support user rule resolution".to_owned();
        RuleList { is_incomplete: true, error, ..RuleList::default() }
    }
}
