//! Registry credentials and Docker's bearer token protocol, which all public registries use.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, StatusCode, Uri};
use kube_api_values::url;
use kube_node_seam::RegistryAuth;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::challenge::AuthChallenge;
use super::redirect::{authority, is_redirect_allowed};
use super::transport::{RegistryHttpClient, RegistryRequest};
use super::{RegistryEndpoint, RegistryError};
use crate::image::document::check_complexity;

/// The maximum size of a token service response, in bytes.
const MAX_TOKEN_RESPONSE_BYTES: u64 = 1 << 20;
/// The token lifetime assumed when the response has no `expires_in`.
const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(60);
/// The upper bound on a token's lifetime.
const MAX_TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);
/// The capacity of the token cache.
const MAX_CACHED_TOKENS: usize = 1024;
/// The size of the largest cache entry, in bytes. A longer token is fetched again for each request.
const MAX_CACHED_TOKEN_BYTES: usize = 16 << 10;
const MAX_TOKEN_RESPONSE_VALUES: usize = 10_000;
/// The OAuth `client_id` sent to token services.
const CLIENT_ID: &str = "kube-node";

/// The credentials used for an image pull.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    /// No credentials.
    Anonymous,
    /// The base64-encoded `user:password` of a Basic `Authorization` header.
    Basic(String),
    /// An identity token, which a token service accepts as an OAuth refresh token.
    Identity(String),
    /// A bearer token sent directly to the registry.
    RegistryToken(String),
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Anonymous => "Anonymous",
            Self::Basic(_) => "Basic",
            Self::Identity(_) => "Identity",
            Self::RegistryToken(_) => "Token",
        })
    }
}

/// The token cache key: the repository URL and a digest of the credentials.
pub(super) type TokenCacheKey = (String, [u8; 32]);

/// An `Authorization` header for a repository, with its expiry time.
#[derive(Debug, Clone)]
pub(super) struct CachedAuthHeader {
    pub(super) header: HeaderValue,
    expires_at: Option<Instant>,
}

/// A cache of `Authorization` headers by repository and credentials.
#[derive(Debug, Default)]
pub(super) struct TokenCache {
    entries: Mutex<HashMap<TokenCacheKey, CachedAuthHeader>>,
}

impl TokenCache {
    pub(super) fn get(&self, key: &TokenCacheKey) -> Option<HeaderValue> {
        let entries = self.entries.lock();
        entries.get(key).filter(|grant| grant.is_valid(Instant::now())).map(|grant| grant.header.clone())
    }

    pub(super) fn remove(&self, key: &TokenCacheKey) {
        self.entries.lock().remove(key);
    }

    pub(super) fn insert(&self, key: TokenCacheKey, grant: CachedAuthHeader) {
        if key.0.len() + grant.header.len() > MAX_CACHED_TOKEN_BYTES {
            return;
        }
        let mut entries = self.entries.lock();
        let now = Instant::now();
        if entries.len() >= MAX_CACHED_TOKENS {
            entries.retain(|_, grant| grant.is_valid(now));
        }
        if entries.len() < MAX_CACHED_TOKENS {
            entries.insert(key, grant);
        }
    }
}

impl CachedAuthHeader {
    fn is_valid(&self, now: Instant) -> bool {
        self.expires_at.is_none_or(|until| now < until)
    }

    fn new(scheme: &str, secret: &str, ttl: Option<Duration>) -> Result<Self, RegistryError> {
        Ok(Self { header: header(scheme, secret)?, expires_at: ttl.map(|ttl| Instant::now() + ttl) })
    }
}

fn header(scheme: &str, secret: &str) -> Result<HeaderValue, RegistryError> {
    let mut header = HeaderValue::try_from(format!("{scheme} {secret}"))
        .map_err(|_| RegistryError::Content("credentials contain invalid characters".to_owned()))?;
    header.set_sensitive(true);
    Ok(header)
}

/// The JSON response of a token service.
struct TokenResponse(Map<String, Value>);

impl TokenResponse {
    /// Parses the first JSON value. Like Go's decoder, this ignores what follows it.
    fn parse(body: &[u8]) -> serde_json::Result<Self> {
        check_complexity(body, MAX_TOKEN_RESPONSE_VALUES)?;
        let text = String::from_utf8_lossy(body);
        serde::Deserialize::deserialize(&mut serde_json::Deserializer::from_str(&text)).map(Self)
    }

    fn field(&self, name: &str) -> Option<&Value> {
        self.0.iter().find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
    }

    fn secret(&self) -> Option<&str> {
        let text = |name| Some(self.field(name)?.as_str()?.trim()).filter(|text| !text.is_empty());
        text("access_token").or_else(|| text("token"))
    }

    fn ttl(&self) -> Duration {
        let seconds = self.field("expires_in").and_then(Value::as_u64);
        seconds.map_or(DEFAULT_TOKEN_TTL, Duration::from_secs).min(MAX_TOKEN_TTL)
    }
}

/// Returns the challenge's scopes and that for pulling from the repository, separated by spaces.
fn with_pull_scope(scopes: Option<&str>, repository: &str) -> String {
    let pull = format!("repository:{repository}:pull");
    let others = scopes.unwrap_or_default().split_whitespace().filter(|scope| *scope != pull);
    others.chain([pull.as_str()]).collect::<Vec<_>>().join(" ")
}

impl Credentials {
    /// Picks the first credential that is set: registry token, identity token, then username and password.
    pub(super) fn new(auth: Option<&RegistryAuth>) -> Self {
        match auth {
            Some(auth) if !auth.registry_token.is_empty() => Self::RegistryToken(auth.registry_token.clone()),
            Some(auth) if !auth.identity_token.is_empty() => Self::Identity(auth.identity_token.clone()),
            Some(auth) if !auth.username.is_empty() => {
                Self::Basic(STANDARD.encode(format!("{}:{}", auth.username, auth.password)))
            }
            _ => Self::Anonymous,
        }
    }

    /// Returns the token cache key for these credentials and this endpoint. The key contains no secret.
    pub(super) fn cache_key(&self, request_uri: &Uri, endpoint: &RegistryEndpoint) -> TokenCacheKey {
        let (kind, secret) = match self {
            Self::Anonymous => ("anonymous", ""),
            Self::Basic(secret) => ("basic", secret.as_str()),
            Self::Identity(secret) => ("identity", secret.as_str()),
            Self::RegistryToken(secret) => ("token", secret.as_str()),
        };
        let digest = Sha256::digest(format!("{kind} {secret}"));
        let repository = endpoint.url(request_uri.scheme_str() == Some("https"), "", "");
        // After a redirect, the request goes to another host than the endpoint's.
        (format!("{repository} {}", authority(request_uri)), digest.into())
    }

    /// Returns the `Authorization` header to send without waiting for a challenge, if any.
    pub(super) fn preemptive_header(&self) -> Option<HeaderValue> {
        match self {
            Self::RegistryToken(token) => header("Bearer", token).ok(),
            _ => None,
        }
    }

    /// Responds to the authentication challenge for `request_uri`. Returns `None` if these credentials do not
    /// fit its scheme.
    pub(super) async fn authorize(
        &self,
        transport: &RegistryHttpClient,
        challenge: &AuthChallenge,
        request_uri: &Uri,
        repository: &str,
    ) -> Result<Option<CachedAuthHeader>, RegistryError> {
        let AuthChallenge::Bearer { realm, service, scope, .. } = challenge else {
            let Self::Basic(secret) = self else { return Ok(None) };
            return CachedAuthHeader::new("Basic", secret, None).map(Some);
        };
        if matches!(self, Self::RegistryToken(_)) {
            return Ok(None);
        }
        let scope = with_pull_scope(scope.as_deref(), repository);
        // OAuth takes several scopes in one field, and Docker's own protocol one per parameter.
        let is_oauth = matches!(self, Self::Identity(_));
        let mut query: Vec<_> =
            scope.split(|c: char| c == ' ' && !is_oauth).map(|scope| ("scope", scope)).collect();
        query.extend(service.as_deref().map(|service| ("service", service)));
        let realm: Uri =
            realm.parse().map_err(|_| RegistryError::Content(format!("no token service at {realm:?}")))?;
        if !is_redirect_allowed(request_uri, &realm) {
            return Err(RegistryError::Content(format!("the token service {realm} is not safe")));
        }
        let token = self.fetch_token(transport, &realm, &query).await?;
        let Some(secret) = token.secret() else {
            return Err(RegistryError::Content(format!("the token service {realm} returned no token")));
        };
        CachedAuthHeader::new("Bearer", secret, Some(token.ttl())).map(Some)
    }

    /// Returns the form for OAuth's password grant, if these credentials are a password.
    fn password_grant(&self, query: &[(&str, &str)]) -> Option<String> {
        let Self::Basic(secret) = self else { return None };
        let secret = String::from_utf8(STANDARD.decode(secret).ok()?).ok()?;
        let (username, password) = secret.split_once(':')?;

        let scopes = query.iter().filter(|(key, _)| *key == "scope").map(|(_, scope)| *scope);
        let scope = Vec::from_iter(scopes).join(" ");
        let grant = [
            ("scope", scope.as_str()),
            ("grant_type", "password"),
            ("client_id", CLIENT_ID),
            ("username", username),
            ("password", password),
        ];
        Some(form_encode(query.iter().filter(|(key, _)| *key != "scope").chain(&grant)))
    }

    async fn fetch_token(
        &self,
        transport: &RegistryHttpClient,
        realm: &Uri,
        query: &[(&str, &str)],
    ) -> Result<TokenResponse, RegistryError> {
        let mut response = if let Self::Identity(secret) = self {
            let kind = ("grant_type", "refresh_token");
            let client_id = ("client_id", CLIENT_ID);
            let grant = [kind, client_id, ("refresh_token", secret.as_str())];
            transport.post(realm, form_encode(query.iter().chain(&grant))).await?
        } else {
            let separator = if realm.query().is_some() { '&' } else { '?' };
            let full = format!("{realm}{separator}{}", form_encode(query));
            let uri =
                full.parse().map_err(|_| RegistryError::Content(format!("no token service at {realm}")))?;
            let basic = if let Self::Basic(secret) = self { Some(header("Basic", secret)?) } else { None };
            transport.get(&RegistryRequest { uri, ..RegistryRequest::default() }, basic.as_ref()).await?
        };

        // Some services take a password only by POST. If that fails too, the first error is reported.
        if matches!(response.status().as_u16(), 400..=405 | 415 | 501)
            && let Some(form) = self.password_grant(query)
            && let Ok(posted) = transport.post(realm, form).await
            && posted.status().is_success()
        {
            response = posted;
        }

        if !response.status().is_success() {
            let token_kind = if *self == Self::Anonymous { "anonymous" } else { "oauth" };
            let failed = format!(
                "failed to fetch {token_kind} token: unexpected status from {}",
                response.request_label
            );
            return Err(match (response.status(), response.into_error().await) {
                (_, busy @ RegistryError::Busy { .. }) => busy,
                (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), _) => {
                    RegistryError::Denied(format!("{failed}: {status}"))
                }
                (status, _) => RegistryError::Content(format!("{failed}: {status}")),
            });
        }
        let body = response.read_body(MAX_TOKEN_RESPONSE_BYTES).await?;
        TokenResponse::parse(&body)
            .map_err(|error| RegistryError::Content(format!("token service {realm}: {error}")))
    }
}

/// Encodes key-value pairs as `application/x-www-form-urlencoded`.
fn form_encode<'a>(pairs: impl IntoIterator<Item = &'a (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter().map(|(key, value)| format!("{key}={}", url::escape(value)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_response_is_decoded_as_containerd_does() {
        for body in [
            r#"{"token": "t", "access_token": null, "expires_in": -1}"#,
            r#"{"token": "other", "access_token": "t"}"#,
            r#"{"Token": "t", "access_token": ""} trailing"#,
        ] {
            let response = TokenResponse::parse(body.as_bytes()).unwrap();
            assert_eq!((response.secret(), response.ttl()), (Some("t"), DEFAULT_TOKEN_TTL), "{body}");
        }
    }

    #[test]
    fn token_cache_skips_huge_tokens() {
        let cache = TokenCache::default();
        for (length, is_cached) in [(8 << 10, true), (17 << 10, false)] {
            let key = (length.to_string(), [0; 32]);
            cache.insert(key.clone(), CachedAuthHeader::new("Bearer", &"x".repeat(length), None).unwrap());
            assert_eq!(cache.get(&key).is_some(), is_cached);
        }
    }
}
