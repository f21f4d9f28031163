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
use super::route::Access;
use crate::{Error, Result};
use cache::Cache;

/// How long answers are kept; the kubelet's defaults.
const AUTHENTICATED: Duration = Duration::from_secs(120);
const AUTHORIZED: Duration = Duration::from_secs(300);
const REFUSED: Duration = Duration::from_secs(30);
/// Anybody who reaches the port can cause a TokenReview: they must not use up the node's share of the API server.
const CONCURRENT_TOKEN_REVIEWS: usize = 4;
const LONGEST_TOKEN: usize = 16 << 10;
const PATIENCE: Duration = Duration::from_secs(30);

/// Asks the API server about the clients of one node.
pub(super) struct Reviewer {
    client: Client,
    node: String,
    users: Cache<Option<UserInfo>>,
    decisions: Cache<bool>,
    token_reviews: Semaphore,
}

impl Reviewer {
    pub(super) fn new(client: Client, node: String) -> Self {
        let token_reviews = Semaphore::new(CONCURRENT_TOKEN_REVIEWS);
        Self { client, node, users: Cache::default(), decisions: Cache::default(), token_reviews }
    }

    /// Who the client is, by its certificate or else its bearer token.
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
        if let Some(known) = self.users.get(token.as_bytes()) {
            return Ok(known);
        }
        let user = within_patience(self.review_token(token)).await?;
        let lifetime = if user.is_some() { AUTHENTICATED } else { REFUSED };
        self.users.put(token.as_bytes(), user.clone(), lifetime);
        Ok(user)
    }

    async fn review_token(&self, token: &str) -> Result<Option<UserInfo>> {
        let _turn = self.token_reviews.acquire().await;
        let spec = TokenReviewSpec { token: Field::of(token.to_owned()), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        let answer = Api::all(self.client.clone()).create(&PostParams::default(), &review).await?;
        let status = answer.status.unwrap_or_default();
        Ok(status.user.filter(|_| status.authenticated == Some(true)))
    }

    /// Whether the user may use one of the subresources of this node.
    pub(super) async fn authorize(&self, user: &UserInfo, access: Access) -> Result<bool> {
        for subresource in access.subresources {
            if within_patience(self.allows(self.question(user, access.verb, subresource))).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn question(&self, user: &UserInfo, verb: &str, subresource: &str) -> SubjectAccessReviewSpec {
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

    async fn allows(&self, spec: SubjectAccessReviewSpec) -> Result<bool> {
        let key = serde_json::to_vec(&spec).map_err(|error| Error::Failed(error.to_string()))?;
        if let Some(known) = self.decisions.get(&key) {
            return Ok(known);
        }
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
        let answer = Api::all(self.client.clone()).create(&PostParams::default(), &review).await?;
        let allowed = answer.status.is_some_and(|status| status.allowed);
        self.decisions.put(&key, allowed, if allowed { AUTHORIZED } else { REFUSED });
        Ok(allowed)
    }
}

async fn within_patience<T>(review: impl Future<Output = Result<T>>) -> Result<T> {
    let silent = |_| Error::Unavailable { what: "API server", reason: "the review timed out".to_owned() };
    tokio::time::timeout(PATIENCE, review).await.map_err(silent)?
}

fn bearer_token(request: &Parts) -> Option<&str> {
    let (scheme, token) = request.headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && token.len() <= LONGEST_TOKEN)
}
