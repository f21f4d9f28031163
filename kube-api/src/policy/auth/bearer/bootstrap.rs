//! Bootstrap tokens (`ID.SECRET`), with which a joining node authenticates to request its client certificate.

use std::collections::{BTreeSet, HashMap};

use async_trait::async_trait;
use jiff::Timestamp;
use kube_api_http::user::User;
use kube_api_pki::token::TokenError;
use kube_api_schema::error::Result;
use kube_api_schema::object::{is_deleting, meta, text};
use kube_shared_base::Clock;
use ring::hmac::Tag;
use serde_json::Value;

use super::secret_hasher::SecretHasher;
use super::{TokenAuthenticator, TokenOwner, secret_data};
use crate::catalog::ApiStateReader;
use crate::catalog::view::{MaterializedView, StaticGroupResource, WatchedObjects};

const SECRETS: StaticGroupResource = ("", "secrets");
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const SECRET_NAME_PREFIX: &str = "bootstrap-token-";
const GROUP: &str = "system:bootstrappers";

/// The lengths of a token's two parts.
const ID_LEN: usize = 6;
const SECRET_LEN: usize = 16;
/// The maximum length of an extra group's name after `system:bootstrappers:`.
const MAX_GROUP_SUFFIX_LEN: usize = 256;

/// The reason why a Secret's token cannot authenticate. The message never contains the token.
#[derive(Debug, thiserror::Error)]
enum UnusableToken {
    #[error("its Secret is being deleted, of another type or named after another token")]
    WrongSecret,
    #[error("usage-bootstrap-authentication is not true")]
    NotForAuthentication,
    #[error("its expiration is no time")]
    InvalidExpiration,
    #[error("auth-extra-groups has a group that is not system:bootstrappers:NAME")]
    InvalidGroup,
    #[error("token-secret is not {SECRET_LEN} lower-case letters or digits")]
    InvalidSecret,
}

/// Authenticates bootstrap tokens against the current bootstrap token Secrets.
#[derive(Debug, Clone)]
pub(in crate::policy::auth) struct BootstrapTokens {
    tokens: MaterializedView<BootstrapTokenIndex>,
    clock: Clock,
}

/// The bootstrap tokens by ID. The IDs are not secret.
#[derive(Debug)]
struct BootstrapTokenIndex {
    hasher: SecretHasher,
    by_id: HashMap<String, BootstrapToken>,
}

#[derive(Debug)]
struct BootstrapToken {
    secret_hash: Tag,
    expires: Option<Timestamp>,
    groups: Vec<String>,
}

impl BootstrapTokens {
    /// Starts watching the bootstrap token Secrets, and waits for the initial list if they can be read.
    pub(in crate::policy::auth) async fn start(reader: &ApiStateReader) -> Result<Self> {
        let hasher = SecretHasher::new()?;
        let query = format!("fieldSelector=type%3D{SECRET_TYPE}");
        let tokens =
            reader.filtered_view(&[SECRETS], "kube-system", &query, move |objects: &WatchedObjects| {
                BootstrapTokenIndex::new(objects.list("", "secrets"), hasher.clone())
            });

        let listed = match reader.watch_source(SECRETS) {
            Some((cache, _)) => cache.wait_ready().await,
            None => Ok(()),
        };
        match listed {
            Ok(()) => tokens.ready().await,
            // Start even if Secrets cannot be listed: waiting for the token index would block indefinitely,
            // and a server that fails to start cannot be used to fix the problem.
            Err(error) => {
                tracing::warn!(%error, "bootstrap tokens are unavailable until Secrets can be read");
            }
        }
        Ok(Self { tokens, clock: reader.config.clock })
    }
}

#[async_trait]
impl TokenAuthenticator for BootstrapTokens {
    async fn authenticate(
        &self,
        token: &str,
        _audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let user = self.tokens.get().user(token, self.clock.now());
        Ok(user.map(TokenOwner::new))
    }
}

/// Whether `text` has exactly `length` characters, all lower-case letters or digits.
fn is_token_part(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(is_lowercase_or_digit)
}

fn is_lowercase_or_digit(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

impl BootstrapTokenIndex {
    fn new<'o>(secrets: impl Iterator<Item = &'o Value>, hasher: SecretHasher) -> Self {
        let mut by_id = HashMap::new();
        for secret in secrets {
            let name = meta(secret, "name");
            let Some(id) = name.strip_prefix(SECRET_NAME_PREFIX) else { continue };
            if !is_token_part(id, ID_LEN) {
                continue;
            }

            match BootstrapToken::from_secret(id, secret, &hasher) {
                Ok(token) => {
                    by_id.insert(id.to_owned(), token);
                }
                Err(why) => tracing::debug!(name, %why, "ignoring bootstrap token"),
            }
        }
        Self { hasher, by_id }
    }

    fn user(&self, token: &str, now: Timestamp) -> Option<User> {
        let (id, secret) = token.split_once('.')?;
        if !is_token_part(id, ID_LEN) || !is_token_part(secret, SECRET_LEN) {
            return None;
        }

        let stored = self.by_id.get(id)?;
        if !self.hasher.matches(&stored.secret_hash, secret) || stored.expires.is_some_and(|end| now >= end) {
            return None;
        }
        Some(User {
            name: format!("system:bootstrap:{id}"),
            groups: stored.groups.clone(),
            ..User::default()
        })
    }
}

impl BootstrapToken {
    /// Parses the Secret that is named after the token `id`.
    fn from_secret(id: &str, secret: &Value, hasher: &SecretHasher) -> Result<Self, UnusableToken> {
        let data = |key: &str| secret_data(secret, key).unwrap_or_default();
        if is_deleting(secret) || text(secret, "/type") != SECRET_TYPE || data("token-id") != id {
            return Err(UnusableToken::WrongSecret);
        }
        if data("usage-bootstrap-authentication") != "true" {
            return Err(UnusableToken::NotForAuthentication);
        }

        let expires = match data("expiration").as_str() {
            "" => None,
            end => Some(end.parse().map_err(|_| UnusableToken::InvalidExpiration)?),
        };
        let groups = parse_groups(&data("auth-extra-groups"))?;

        let token_secret = data("token-secret");
        if !is_token_part(&token_secret, SECRET_LEN) {
            return Err(UnusableToken::InvalidSecret);
        }
        Ok(Self { secret_hash: hasher.hash_secret(&token_secret), expires, groups })
    }
}

/// Returns `system:bootstrappers` and the groups in `auth-extra-groups`, sorted and without duplicates.
fn parse_groups(extra_groups: &str) -> Result<Vec<String>, UnusableToken> {
    let mut groups = BTreeSet::from([GROUP.to_owned()]);
    if !extra_groups.is_empty() {
        for group in extra_groups.split(',') {
            if !is_valid_extra_group(group) {
                return Err(UnusableToken::InvalidGroup);
            }
            groups.insert(group.to_owned());
        }
    }
    Ok(groups.into_iter().collect())
}

/// Whether a group is `system:bootstrappers:NAME`. Other groups would let a token claim `system:masters`.
fn is_valid_extra_group(group: &str) -> bool {
    let Some(suffix) = group.strip_prefix("system:bootstrappers:") else { return false };
    suffix.len() <= MAX_GROUP_SUFFIX_LEN
        && suffix.bytes().all(|byte| is_lowercase_or_digit(byte) || matches!(byte, b':' | b'-'))
        && suffix.bytes().next_back().is_some_and(is_lowercase_or_digit)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    fn secret(changes: &[(&str, &str)]) -> Value {
        let mut data = json!({});
        let defaults = [
            ("token-id", "abcdef"),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-authentication", "true"),
        ];
        for (key, value) in defaults.iter().chain(changes) {
            data[*key] = STANDARD.encode(value).into();
        }
        json!({"metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"}, "type": SECRET_TYPE, "data": data})
    }

    fn user(secret: &Value, token: &str) -> Option<Vec<String>> {
        let tokens = BootstrapTokenIndex::new([secret].into_iter(), SecretHasher::new().unwrap());
        let user = tokens.user(token, "2026-01-01T00:00:00Z".parse().unwrap())?;
        assert_eq!(user.name, "system:bootstrap:abcdef");
        Some(user.groups)
    }

    const TOKEN: &str = "abcdef.0123456789abcdef";

    #[test]
    fn bootstrap_token_authenticates_with_groups_from_secret() {
        let extra_groups = "system:bootstrappers:x:y-1,system:bootstrappers:a,system:bootstrappers:a";
        let plain = secret(&[]);
        let ordered = secret(&[("auth-extra-groups", extra_groups)]);
        assert_eq!(user(&plain, TOKEN).unwrap(), [GROUP]);
        let expected = [GROUP, "system:bootstrappers:a", "system:bootstrappers:x:y-1"];
        assert_eq!(user(&ordered, TOKEN).unwrap(), expected);
        assert!(user(&secret(&[("expiration", "2026-01-01T00:00:01Z")]), TOKEN).is_some());
    }

    /// Bootstrap token secrets are compared in constant time by [`SecretHasher`].
    #[test]
    fn security_bootstrap_token_rejects_wrong_expired_or_unusable_tokens() {
        for token in [
            "abcdef.0123456789abcdeg",
            "abcdef.0123456789abcde",
            "abcdeg.0123456789abcdef",
            "abcdef.0123456789ABCDEF",
            "abcdef0123456789abcdef",
            "abcdef.0123456789abcdef.",
            "",
        ] {
            assert_eq!(user(&secret(&[]), token), None, "{token}");
        }
        for change in [
            ("expiration", "2026-01-01T00:00:00Z"),
            ("expiration", "tomorrow"),
            ("usage-bootstrap-authentication", "false"),
            ("auth-extra-groups", "system:masters"),
            ("auth-extra-groups", "system:bootstrappers:a,"),
            ("auth-extra-groups", "system:bootstrappers:a-"),
            ("token-id", "abcdeg"),
            ("token-secret", ""),
        ] {
            assert_eq!(user(&secret(&[change]), TOKEN), None, "{change:?}");
        }
        let mut other = secret(&[]);
        other["type"] = "Opaque".into();
        assert_eq!(user(&other, TOKEN), None);
        let mut terminating = secret(&[]);
        terminating["metadata"]["deletionTimestamp"] = "2025-01-01T00:00:00Z".into();
        assert_eq!(user(&terminating, TOKEN), None);
    }
}
