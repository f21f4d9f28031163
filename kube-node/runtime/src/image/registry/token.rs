//! Fetches bearer tokens from a registry's token service, as all public registries require.
//!
//! There are two protocols. Docker's own is a GET with optional Basic authentication, and OAuth is a POST of a
//! form with a refresh token or a password.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, StatusCode, Uri};
use kube_api_values::url;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::RegistryError;
use super::auth::Credentials;
use super::response::RegistryResponse;
use super::token_cache::CachedAuthHeader;
use super::transport::{RegistryHttpClient, RegistryRequest, authorization_header};
use crate::image::document::check_complexity;

/// The maximum size of a token service response, in bytes.
const MAX_TOKEN_RESPONSE_BYTES: u64 = 1 << 20;
/// The maximum number of JSON values in a token service response.
const MAX_TOKEN_RESPONSE_VALUES: usize = 10_000;
/// The token lifetime assumed when the response has no `expires_in`.
const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(60);
/// The upper bound on a token's lifetime.
const MAX_TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);
/// The OAuth `client_id` sent to token services.
const CLIENT_ID: &str = "kube-node";

/// A request for a bearer token, as a registry's challenge describes it.
pub(super) struct TokenRequest<'a> {
    /// The URL of the token service.
    pub(super) realm: Uri,
    /// The service that the token is issued for.
    pub(super) service: Option<&'a str>,
    /// The scopes that the token must grant, separated by spaces.
    pub(super) scopes: String,
}

impl TokenRequest<'_> {
    /// Fetches a token, and returns it as an `Authorization` header.
    pub(super) async fn fetch(
        &self,
        transport: &RegistryHttpClient,
        credentials: &Credentials,
    ) -> Result<CachedAuthHeader, RegistryError> {
        let response = self.send(transport, credentials).await?;
        if !response.status().is_success() {
            return Err(token_error(response, credentials).await);
        }

        let realm = &self.realm;
        let body = response.read_body(MAX_TOKEN_RESPONSE_BYTES).await?;
        let token = TokenResponse::parse(&body)
            .map_err(|error| RegistryError::Content(format!("token service {realm}: {error}")))?;
        let Some(secret) = token.secret() else {
            return Err(RegistryError::Content(format!("the token service {realm} returned no token")));
        };
        CachedAuthHeader::new("Bearer", secret, Some(token.ttl()))
    }

    async fn send(
        &self,
        transport: &RegistryHttpClient,
        credentials: &Credentials,
    ) -> Result<RegistryResponse, RegistryError> {
        let response = match credentials {
            Credentials::Identity(token) => transport.post(&self.realm, self.refresh_grant(token)).await?,
            _ => {
                let request = RegistryRequest::get(self.query_uri()?);
                let authorization = basic_header(credentials)?;
                transport.get(&request, authorization.as_ref()).await?
            }
        };

        // Some services take a password only by POST. If that fails too, the first error is reported.
        if may_require_post(response.status())
            && let Some(form) = self.password_grant(credentials)
            && let Ok(posted) = transport.post(&self.realm, form).await
            && posted.status().is_success()
        {
            return Ok(posted);
        }
        Ok(response)
    }

    /// Returns the URI for Docker's protocol, which takes one scope per parameter. OAuth takes all in one field.
    fn query_uri(&self) -> Result<Uri, RegistryError> {
        let mut params: Vec<_> = self.scopes.split(' ').map(|scope| ("scope", scope)).collect();
        if let Some(service) = self.service {
            params.push(("service", service));
        }

        let realm = &self.realm;
        let separator = if realm.query().is_some() { '&' } else { '?' };
        let url = format!("{realm}{separator}{}", form_encode(&params));
        url.parse().map_err(|_| RegistryError::Content(format!("no token service at {realm}")))
    }

    /// Returns the form for OAuth's refresh token grant.
    fn refresh_grant(&self, refresh_token: &str) -> String {
        let mut fields = vec![("scope", self.scopes.as_str())];
        if let Some(service) = self.service {
            fields.push(("service", service));
        }
        fields.extend([
            ("grant_type", "refresh_token"),
            ("client_id", CLIENT_ID),
            ("refresh_token", refresh_token),
        ]);
        form_encode(&fields)
    }

    /// Returns the form for OAuth's password grant, if the credentials are a password.
    fn password_grant(&self, credentials: &Credentials) -> Option<String> {
        let Credentials::Basic(encoded) = credentials else { return None };
        let decoded = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
        let (username, password) = decoded.split_once(':')?;

        let mut fields = Vec::new();
        if let Some(service) = self.service {
            fields.push(("service", service));
        }
        fields.extend([
            ("scope", self.scopes.as_str()),
            ("grant_type", "password"),
            ("client_id", CLIENT_ID),
            ("username", username),
            ("password", password),
        ]);
        Some(form_encode(&fields))
    }
}

fn basic_header(credentials: &Credentials) -> Result<Option<HeaderValue>, RegistryError> {
    match credentials {
        Credentials::Basic(secret) => Ok(Some(authorization_header("Basic", secret)?)),
        _ => Ok(None),
    }
}

/// Returns whether a service that takes passwords only by POST might answer a GET with this status.
fn may_require_post(status: StatusCode) -> bool {
    (StatusCode::BAD_REQUEST..=StatusCode::METHOD_NOT_ALLOWED).contains(&status)
        || status == StatusCode::UNSUPPORTED_MEDIA_TYPE
        || status == StatusCode::NOT_IMPLEMENTED
}

/// Converts a token service's unsuccessful response to an error.
async fn token_error(response: RegistryResponse, credentials: &Credentials) -> RegistryError {
    let status = response.status();
    let token_kind = if *credentials == Credentials::Anonymous { "anonymous" } else { "oauth" };
    let message = format!(
        "failed to fetch {token_kind} token: unexpected status from {}: {status}",
        response.request_label
    );

    match response.into_error().await {
        // This variant is kept, so that the request is retried.
        busy @ RegistryError::Busy { .. } => busy,
        _ if status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN => {
            RegistryError::Denied(message)
        }
        _ => RegistryError::Content(message),
    }
}

/// Encodes key-value pairs as `application/x-www-form-urlencoded`.
fn form_encode(pairs: &[(&str, &str)]) -> String {
    let encoded: Vec<String> =
        pairs.iter().map(|(key, value)| format!("{key}={}", url::escape(value))).collect();
    encoded.join("&")
}

/// The JSON response of a token service.
struct TokenResponse(Map<String, Value>);

impl TokenResponse {
    /// Parses the first JSON value. Like Go's decoder, this ignores what follows it.
    fn parse(body: &[u8]) -> serde_json::Result<Self> {
        check_complexity(body, MAX_TOKEN_RESPONSE_VALUES)?;
        let text = String::from_utf8_lossy(body);
        let mut deserializer = serde_json::Deserializer::from_str(&text);
        let fields = Map::deserialize(&mut deserializer)?;
        Ok(Self(fields))
    }

    fn secret(&self) -> Option<&str> {
        self.non_empty_text("access_token").or_else(|| self.non_empty_text("token"))
    }

    fn ttl(&self) -> Duration {
        let seconds = self.field("expires_in").and_then(Value::as_u64);
        seconds.map_or(DEFAULT_TOKEN_TTL, Duration::from_secs).min(MAX_TOKEN_TTL)
    }

    fn non_empty_text(&self, name: &str) -> Option<&str> {
        let text = self.field(name)?.as_str()?.trim();
        if text.is_empty() { None } else { Some(text) }
    }

    /// Looks up a field regardless of its case, as Go's decoder does.
    fn field(&self, name: &str) -> Option<&Value> {
        let (_, value) = self.0.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        Some(value)
    }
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
}
