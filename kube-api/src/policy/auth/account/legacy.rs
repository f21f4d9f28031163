//! Tokens of the first kind, which stand in Secrets and never end: a stock controller manager still makes them for who asks.

use std::collections::BTreeMap;

use kube_api_pki::token::{Bound, Kubernetes, Signed, TokenError};
use kube_api_schema::error::Result;
use kube_api_schema::object::{meta, text};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Accepted, Tokens, account, bound};
use crate::policy::auth::bearer::data;
use crate::policy::auth::{Objects, TokenOwner};

pub(super) const ISSUER: &str = "kubernetes/serviceaccount";
const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "/metadata/labels/kubernetes.io~1legacy-token-invalid-since";

#[derive(Debug, Deserialize)]
struct Claims {
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    name: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    uid: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    secret: String,
}

impl Tokens {
    /// Whose such a token is. It is good for this server alone, and for as long as it stands in its Secret.
    pub(super) async fn legacy(
        &self,
        signed: &Signed<'_>,
        token: &str,
        audiences: &[String],
        objects: &dyn Objects,
    ) -> Result<Result<Option<Accepted>, TokenError>> {
        let claims: Claims = match signed.claims() {
            Ok(claims) => claims,
            Err(error) => return Ok(Err(error)),
        };
        let shared = audiences.iter().filter(|wanted| self.audiences.contains(wanted)).cloned();
        let shared: Vec<String> = shared.collect();
        if shared.is_empty() {
            return Ok(Err(TokenError::Audience));
        }
        let secret = objects.lookup("", "secrets", &claims.namespace, &claims.secret).await?;
        let secret = secret.unwrap_or_default();
        let copy = data(&secret, "token");
        let bound = Kubernetes {
            namespace: claims.namespace,
            serviceaccount: Bound { name: claims.name, uid: claims.uid },
            ..Kubernetes::default()
        };
        // Both were signed by a trusted key, so that the time of this comparison tells nothing.
        if copy.as_deref() != Some(token) || !bound::is_alive(&bound, objects).await? {
            return Ok(Err(TokenError::Bound));
        }
        if let Err(error) = Box::pin(note_use(objects, &secret)).await {
            tracing::warn!(%error, secret = claims.secret, "failed to record legacy token use in its Secret");
        }
        if !text(&secret, INVALID_SINCE).is_empty() {
            return Ok(Err(TokenError::Bound));
        }
        let owner = TokenOwner::new(account(&bound.namespace, &bound.serviceaccount)).with_audiences(shared);
        let note = ("authentication.k8s.io/legacy-token".to_owned(), owner.user.name.clone());
        Ok(Ok(Some(Accepted { owner, notes: BTreeMap::from([note]) })))
    }
}

/// Writes the day into the Secret, so that no controller takes its token for unused.
async fn note_use(objects: &dyn Objects, secret: &Value) -> Result<()> {
    let today = objects.config.clock.now().strftime("%Y-%m-%d").to_string();
    if secret["metadata"]["labels"][LAST_USED] == today {
        return Ok(());
    }
    let patch = json!({"metadata": {"labels": {LAST_USED: today}}});
    objects.patch_secret(meta(secret, "namespace"), meta(secret, "name"), patch).await
}
