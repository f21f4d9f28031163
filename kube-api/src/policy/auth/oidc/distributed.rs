//! Distributed claims (OpenID Connect Core, 5.6.2): a token says where a second one with the user's groups can be fetched.

use std::collections::HashMap;
use std::sync::Arc;

use kube_api_pki::token::Signed;
use kube_api_schema::object::text;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::Provider;
use super::keys::{Keys, TIMEOUT};
use super::mapping::Origin;
use crate::net::outbound::Client;

/// For how many other issuers keys are kept.
const MAX_ISSUERS: usize = 16;

/// The keys of those who have signed distributed claims, by issuer.
pub(super) type Issuers = Mutex<HashMap<String, Arc<Keys>>>;

impl Provider {
    /// Adds the groups claim to verified claims that only say where it is.
    pub(super) async fn expand(&self, claims: &mut Map<String, Value>) -> Result<(), String> {
        let Some(Origin::Claim(name, _)) = &self.mapping.groups else { return Ok(()) };
        let Some((endpoint, token)) = source(claims, name)? else { return Ok(()) };
        let target = self.keys.referred(endpoint)?;
        let target = if token.is_empty() { target } else { target.with_token(token)? };
        let body = Client::new(target).fetch(TIMEOUT).await?;
        let body = String::from_utf8_lossy(&body);
        let signed = Signed::parse(body.trim()).map_err(|error| error.to_string())?;
        let verified = self.verified(&signed, &self.keys_of(&signed.issuer())?).await;
        let value =
            verified.map_err(|error| format!("verify distributed claim token: {error}"))?.remove(name);
        claims
            .insert(name.clone(), value.ok_or_else(|| format!("the distributed token has no claim {name}"))?);
        Ok(())
    }

    fn keys_of(&self, issuer: &str) -> Result<Arc<Keys>, String> {
        if issuer == self.issuer {
            return Ok(Arc::clone(&self.keys));
        }
        let document = self.keys.referred(&Keys::discovery_url(issuer))?;
        let mut issuers = self.others.lock();
        if issuers.len() >= MAX_ISSUERS && !issuers.contains_key(issuer) {
            issuers.clear();
        }
        Ok(Arc::clone(issuers.entry(issuer.to_owned()).or_insert_with(|| Keys::new(issuer, document))))
    }
}

/// The endpoint and access token for a claim that is not there. Aggregated claims have no endpoint, and are ignored as upstream.
fn source<'c>(claims: &'c Map<String, Value>, name: &str) -> Result<Option<(&'c str, &'c str)>, String> {
    let named = claims.get("_claim_names").and_then(|names| names.get(name)?.as_str());
    let Some(source) = named.filter(|_| !claims.contains_key(name)) else { return Ok(None) };
    let found = claims.get("_claim_sources").and_then(|sources| sources.get(source));
    let found = found.ok_or_else(|| format!("_claim_sources has no source {source:?}"))?;
    Ok(Some((text(found, "/endpoint"), text(found, "/access_token")))
        .filter(|(endpoint, _)| !endpoint.is_empty()))
}
