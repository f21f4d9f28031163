//! Delegated authentication and authorization: TokenReview and SubjectAccessReview.

mod cache;

use kube_ctrl_informer::Field;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::request::Parts;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::sync::Semaphore;

use super::Peer;
use super::route::RequiredNodePermission;
use crate::{Error, Result};
use cache::AuthReviewCache;

/// Cache TTLs of review results, as in the upstream kubelet's defaults.
const AUTHENTICATED_TTL: Duration = Duration::from_secs(120);
const AUTHORIZED_TTL: Duration = Duration::from_secs(300);
const DENIED_TTL: Duration = Duration::from_secs(30);
/// Limits concurrent TokenReviews. Any unauthenticated client can trigger one, and must not exhaust the
/// node's share of the API server's capacity.
const CONCURRENT_TOKEN_REVIEWS: usize = 4;
const MAX_TOKEN_LEN: usize = 16 << 10;
const REVIEW_TIMEOUT: Duration = Duration::from_secs(30);

/// Authenticates and authorizes a kubelet's clients through the API server.
pub(super) struct DelegatingAuth {
    client: Client,
    node: String,
    users: AuthReviewCache<Option<UserInfo>>,
    decisions: AuthReviewCache<bool>,
    token_reviews: Semaphore,
}

impl DelegatingAuth {
    pub(super) fn new(client: Client, node: String) -> Self {
        let token_reviews = Semaphore::new(CONCURRENT_TOKEN_REVIEWS);
        Self {
            client,
            node,
            users: AuthReviewCache::default(),
            decisions: AuthReviewCache::default(),
            token_reviews,
        }
    }

    /// Identifies the client by its certificate, or else by its bearer token.
    pub(super) async fn authenticate(&self, request: &Parts) -> Result<Option<UserInfo>> {
        if let Some(Peer { user, groups }) = request.extensions.get() {
            let groups = groups.iter().cloned().chain(["system:authenticated".to_owned()]).collect();
            return Ok(Some(UserInfo {
                username: Some(user.clone()),
                groups: Some(groups),
                ..UserInfo::default()
            }));
        }
        let Some(token) = bearer_token(request) else { return Ok(None) };
        if let Some(cached) = self.users.get(token.as_bytes()) {
            return Ok(cached);
        }
        let user = with_review_timeout(self.review_token(token)).await?;
        let ttl = if user.is_some() { AUTHENTICATED_TTL } else { DENIED_TTL };
        self.users.put(token.as_bytes(), user.clone(), ttl);
        Ok(user)
    }

    async fn review_token(&self, token: &str) -> Result<Option<UserInfo>> {
        let _permit = self.token_reviews.acquire().await;
        let spec = TokenReviewSpec { token: Field::of(token.to_owned()), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        let response = Api::all(self.client.clone()).create(&PostParams::default(), &review).await?;
        let status = response.status.unwrap_or_default();
        if status.authenticated == Some(true) { Ok(status.user) } else { Ok(None) }
    }

    /// Returns whether the user may access at least one of the given subresources of this Node.
    pub(super) async fn authorize(&self, user: &UserInfo, access: RequiredNodePermission) -> Result<bool> {
        for subresource in access.subresources {
            let spec = self.access_review_spec(user, access.verb, subresource);
            let is_allowed = with_review_timeout(self.review_access(spec)).await?;
            if is_allowed {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn access_review_spec(&self, user: &UserInfo, verb: &str, subresource: &str) -> SubjectAccessReviewSpec {
        let attributes = ResourceAttributes {
            verb: Some(verb.to_owned()),
            version: Some("v1".to_owned()),
            resource: Some("nodes".to_owned()),
            subresource: Some(subresource.to_owned()),
            name: Some(self.node.clone()),
            ..ResourceAttributes::default()
        };
        let UserInfo { username: user, groups, uid, extra } = user.clone();
        let resource_attributes = Some(attributes);
        SubjectAccessReviewSpec { user, groups, uid, extra, resource_attributes, ..Default::default() }
    }

    async fn review_access(&self, spec: SubjectAccessReviewSpec) -> Result<bool> {
        let key = serde_json::to_vec(&spec).map_err(|error| Error::Failed(error.to_string()))?;
        if let Some(cached) = self.decisions.get(&key) {
            return Ok(cached);
        }
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
        let response = Api::all(self.client.clone()).create(&PostParams::default(), &review).await?;
        let allowed = response.status.is_some_and(|status| status.allowed);
        self.decisions.put(&key, allowed, if allowed { AUTHORIZED_TTL } else { DENIED_TTL });
        Ok(allowed)
    }
}

async fn with_review_timeout<T>(review: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(REVIEW_TIMEOUT, review)
        .await
        .map_err(|_| Error::Unavailable { what: "API server", reason: "the review timed out".to_owned() })?
}

fn bearer_token(request: &Parts) -> Option<&str> {
    let header = request.headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = header.trim().split_once(' ')?;
    let token = token.trim();
    if scheme.eq_ignore_ascii_case("bearer") && token.len() <= MAX_TOKEN_LEN { Some(token) } else { None }
}
