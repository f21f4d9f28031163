//! Legacy service account tokens, which are stored in Secrets and never expire. The upstream controller
//! manager still creates them on request.

use std::collections::BTreeMap;

use kube_api_pki::token::{BoundObjectRef, KubernetesClaim, TokenError, UnverifiedToken};
use kube_api_schema::error::Result;
use kube_api_schema::object::{meta, text};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    AccountTokenError, AuthenticatedToken, ServiceAccountAuthenticator, bound, service_account_user,
};
use crate::policy::auth::bearer::secret_data;
use crate::policy::auth::{AuthnStorage, TokenOwner};

pub(super) const ISSUER: &str = "kubernetes/serviceaccount";
const LAST_USED_LABEL: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "/metadata/labels/kubernetes.io~1legacy-token-invalid-since";

#[derive(Debug, Deserialize)]
struct LegacyTokenClaims {
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    name: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    uid: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    secret: String,
}

impl ServiceAccountAuthenticator {
    /// Authenticates a legacy token. It is valid only for this server's audiences, and only while its Secret
    /// still holds it.
    pub(super) async fn authenticate_legacy(
        &self,
        signed: &UnverifiedToken<'_>,
        token: &str,
        audiences: &[String],
        objects: &dyn AuthnStorage,
    ) -> Result<AuthenticatedToken, AccountTokenError> {
        let claims: LegacyTokenClaims = signed.claims()?;
        let valid_audiences: Vec<String> =
            audiences.iter().filter(|audience| self.audiences.contains(audience)).cloned().collect();
        if valid_audiences.is_empty() {
            return Err(TokenError::Audience.into());
        }

        // A missing Secret becomes `null`, which holds no token.
        let secret = objects.lookup("", "secrets", &claims.namespace, &claims.secret).await?;
        let secret = secret.unwrap_or_default();
        let stored_token = secret_data(&secret, "token");
        let bound = KubernetesClaim {
            namespace: claims.namespace,
            serviceaccount: BoundObjectRef { name: claims.name, uid: claims.uid },
            ..KubernetesClaim::default()
        };
        // The token is already verified as signed by a trusted key, so this comparison need not be constant-time.
        if stored_token.as_deref() != Some(token) || !bound::bound_objects_exist(&bound, objects).await? {
            return Err(TokenError::Bound.into());
        }

        // The use of a token is recorded even if the legacy token cleaner has invalidated it.
        if let Err(error) = Box::pin(record_last_used(objects, &secret)).await {
            tracing::warn!(
                %error,
                secret = claims.secret,
                "failed to record legacy token use in its Secret, so it may be cleaned up as unused"
            );
        }
        if !text(&secret, INVALID_SINCE).is_empty() {
            return Err(TokenError::Bound.into());
        }

        let owner = TokenOwner::new(service_account_user(&bound.namespace, &bound.serviceaccount))
            .with_audiences(valid_audiences);
        let annotation = ("authentication.k8s.io/legacy-token".to_owned(), owner.user.name.clone());
        Ok(AuthenticatedToken { owner, audit_annotations: BTreeMap::from([annotation]) })
    }
}

/// Sets the Secret's last-used label to today, so that the legacy token cleaner does not treat the token as unused.
async fn record_last_used(objects: &dyn AuthnStorage, secret: &Value) -> Result<()> {
    let today = objects.config.clock.now().strftime("%Y-%m-%d").to_string();
    if secret["metadata"]["labels"][LAST_USED_LABEL] == today {
        return Ok(());
    }
    let patch = json!({"metadata": {"labels": {LAST_USED_LABEL: today}}});
    objects.patch_secret(meta(secret, "namespace"), meta(secret, "name"), patch).await
}
