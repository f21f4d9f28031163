//! Distributed claims (OpenID Connect Core, 5.6.2), where a token names an endpoint that returns a second
//! token with the user's groups.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_pki::token::UnverifiedToken;
use kube_api_schema::object::text;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::OidcProvider;
use super::keys::{FETCH_TIMEOUT, RemoteKeySet};
use super::mapping::UserAttributeSource;
use crate::net::outbound::OutboundClient;

/// The maximum number of other issuers whose keys are cached.
const MAX_ISSUERS: usize = 16;

/// The key sets of the issuers of distributed claims, by issuer URL.
pub(super) type IssuerKeySets = Mutex<HashMap<String, Arc<RemoteKeySet>>>;

impl OidcProvider {
    /// Fetches the groups claim and adds it to the verified `claims`, if they reference it as a distributed claim.
    pub(super) async fn resolve_distributed_claims(
        &self,
        claims: &mut Map<String, Value>,
    ) -> Result<(), String> {
        let Some(UserAttributeSource::Claim(name, _)) = &self.mapping.groups else { return Ok(()) };
        let Some((endpoint, token)) = claim_source(claims, name)? else { return Ok(()) };
        let target = self.keys.target_for(endpoint)?;
        let target = if token.is_empty() { target } else { target.with_token(token)? };
        let body = OutboundClient::new(target).fetch(FETCH_TIMEOUT).await?;
        let body = String::from_utf8_lossy(&body);
        let signed = UnverifiedToken::parse(body.trim()).map_err(|error| error.to_string())?;
        let verified = self.verify(&signed, &self.key_set_for(&signed.issuer())?).await;
        let value =
            verified.map_err(|error| format!("verify distributed claim token: {error}"))?.remove(name);
        claims
            .insert(name.clone(), value.ok_or_else(|| format!("the distributed token has no claim {name}"))?);
        Ok(())
    }

    fn key_set_for(&self, issuer: &str) -> Result<Arc<RemoteKeySet>, String> {
        if issuer == self.issuer {
            return Ok(Arc::clone(&self.keys));
        }
        let discovery_target = self.keys.target_for(&RemoteKeySet::discovery_url(issuer))?;
        let mut issuers = self.distributed_issuers.lock();
        if issuers.len() >= MAX_ISSUERS && !issuers.contains_key(issuer) {
            issuers.clear();
        }
        Ok(Arc::clone(
            issuers.entry(issuer.to_owned()).or_insert_with(|| RemoteKeySet::new(issuer, discovery_target)),
        ))
    }
}

/// Returns the endpoint and access token of a distributed claim. Aggregated claims have no endpoint and are
/// ignored, as upstream.
fn claim_source<'c>(
    claims: &'c Map<String, Value>,
    name: &str,
) -> Result<Option<(&'c str, &'c str)>, String> {
    let named = claims.get("_claim_names").and_then(|names| names.get(name)?.as_str());
    let Some(source) = named.filter(|_| !claims.contains_key(name)) else { return Ok(None) };
    let found = claims.get("_claim_sources").and_then(|sources| sources.get(source));
    let found = found.ok_or_else(|| format!("_claim_sources has no source {source:?}"))?;
    Ok(Some((text(found, "/endpoint"), text(found, "/access_token")))
        .filter(|(endpoint, _)| !endpoint.is_empty()))
}
