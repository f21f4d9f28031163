//! Distributed claims (OpenID Connect Core, 5.6.2), where a token names an endpoint that returns a second
//! token with the user's groups.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_pki::token::{TokenError, UnverifiedToken};
use kube_api_schema::object::text;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::OidcProvider;
use super::keys::{FETCH_TIMEOUT, FetchError, RemoteKeySet};
use super::mapping::UserAttributeSource;
use crate::net::outbound::OutboundClient;

/// The maximum number of other issuers whose keys are cached.
const MAX_ISSUERS: usize = 16;

/// The key sets of the issuers of distributed claims, by issuer URL.
pub(super) type IssuerKeySets = Mutex<HashMap<String, Arc<RemoteKeySet>>>;

/// The reason why a distributed claim could not be resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum DistributedClaimError {
    #[error("_claim_sources has no source {0:?}")]
    UnknownSource(String),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Malformed(TokenError),
    #[error("verify distributed claim token: {0}")]
    Unverified(TokenError),
    #[error("the distributed token has no claim {0}")]
    MissingClaim(String),
}

/// An entry of a token's `_claim_sources`.
struct ClaimSource<'c> {
    endpoint: &'c str,
    /// The bearer token for the endpoint, or empty if it needs none.
    access_token: &'c str,
}

impl OidcProvider {
    /// Fetches the groups claim and adds it to the verified `claims`, if they reference it as a distributed claim.
    pub(super) async fn resolve_distributed_claims(
        &self,
        claims: &mut Map<String, Value>,
    ) -> Result<(), DistributedClaimError> {
        let Some(UserAttributeSource::Claim { name, .. }) = &self.mapping.groups else { return Ok(()) };
        let Some(source) = claim_source(claims, name)? else { return Ok(()) };

        let mut target = self.keys.target_for(source.endpoint)?;
        if !source.access_token.is_empty() {
            target = target.with_token(source.access_token).map_err(FetchError::Target)?;
        }
        let body = OutboundClient::new(target).fetch(FETCH_TIMEOUT).await.map_err(FetchError::Request)?;
        let body = String::from_utf8_lossy(&body);

        // The second token may come from another issuer, whose own keys then verify it.
        let token = UnverifiedToken::parse(body.trim()).map_err(DistributedClaimError::Malformed)?;
        let keys = self.key_set_for(&token.issuer())?;
        let mut verified = self.verify(&token, &keys).await.map_err(DistributedClaimError::Unverified)?;

        let Some(value) = verified.remove(name) else {
            return Err(DistributedClaimError::MissingClaim(name.clone()));
        };
        claims.insert(name.clone(), value);
        Ok(())
    }

    fn key_set_for(&self, issuer: &str) -> Result<Arc<RemoteKeySet>, FetchError> {
        if issuer == self.issuer {
            return Ok(Arc::clone(&self.keys));
        }

        let discovery_target = self.keys.target_for(&RemoteKeySet::discovery_url(issuer))?;
        let mut issuers = self.distributed_issuers.lock();
        if issuers.len() >= MAX_ISSUERS && !issuers.contains_key(issuer) {
            issuers.clear();
        }
        let keys =
            issuers.entry(issuer.to_owned()).or_insert_with(|| RemoteKeySet::new(issuer, discovery_target));
        Ok(Arc::clone(keys))
    }
}

/// Returns the source of the claim `name`, or `None` if it is not a distributed claim.
fn claim_source<'c>(
    claims: &'c Map<String, Value>,
    name: &str,
) -> Result<Option<ClaimSource<'c>>, DistributedClaimError> {
    if claims.contains_key(name) {
        return Ok(None);
    }
    let Some(source_name) = claims.get("_claim_names").and_then(|names| names[name].as_str()) else {
        return Ok(None);
    };
    let Some(source) = claims.get("_claim_sources").and_then(|sources| sources.get(source_name)) else {
        return Err(DistributedClaimError::UnknownSource(source_name.to_owned()));
    };

    // Aggregated claims have no endpoint and are ignored, as upstream.
    let endpoint = text(source, "/endpoint");
    if endpoint.is_empty() {
        return Ok(None);
    }
    Ok(Some(ClaimSource { endpoint, access_token: text(source, "/access_token") }))
}
