//! Bootstrap tokens: `ID.SECRET`, by which a machine that is no node yet asks for its certificate.

use std::collections::{BTreeSet, HashMap};

use async_trait::async_trait;
use jiff::Timestamp;
use kube_api_clock::Clock;
use kube_api_pki::token::TokenError;
use kube_api_schema::error::Result;
use kube_api_schema::object::{is_deleting, meta, text};
use kube_api_storage::user::User;
use ring::hmac::Tag;
use serde_json::Value;

use super::seal::Sealer;
use super::{TokenAuthenticator, TokenOwner, data};
use crate::catalog::Reader;
use crate::catalog::view::{KindName, Objects, View};

const SECRETS: KindName = ("", "secrets");
const TYPE: &str = "bootstrap.kubernetes.io/token";
const NAME: &str = "bootstrap-token-";
const GROUP: &str = "system:bootstrappers";

/// What the Secrets of this type say at the moment.
#[derive(Debug, Clone)]
pub(in crate::policy::auth) struct BootstrapTokens {
    tokens: View<Tokens>,
    clock: Clock,
}

/// Tokens by their IDs, which are no secret.
#[derive(Debug)]
struct Tokens {
    sealer: Sealer,
    by_id: HashMap<String, Token>,
}

#[derive(Debug)]
struct Token {
    secret: Tag,
    expires: Option<Timestamp>,
    groups: Vec<String>,
}

impl BootstrapTokens {
    /// Follows the Secrets. Those that there are count from the start, if they can be read.
    pub(in crate::policy::auth) async fn follow(reader: &Reader) -> Result<Self> {
        let sealer = Sealer::new()?;
        let query = format!("fieldSelector=type%3D{TYPE}");
        let compile = move |objects: &Objects| Tokens::new(objects.of(SECRETS.0, SECRETS.1), sealer.clone());
        let tokens = reader.view_within(&[SECRETS], "kube-system", &query, compile);
        let listed = match reader.source(SECRETS) {
            Some((cache, _)) => cache.wait_ready().await,
            None => Ok(()),
        };
        match listed {
            Ok(()) => tokens.ready().await,
            // The view waits for as long as it takes, and a server that does not start helps nobody to mend that.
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

/// Whether a text has this length and only small letters and digits.
fn is_word(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

impl Tokens {
    fn new<'o>(secrets: impl Iterator<Item = &'o Value>, sealer: Sealer) -> Self {
        let by_id = secrets.filter_map(|secret| Token::read(secret, &sealer)).collect();
        Self { sealer, by_id }
    }

    fn user(&self, token: &str, now: Timestamp) -> Option<User> {
        let (id, secret) = token.split_once('.')?;
        if !is_word(id, 6) || !is_word(secret, 16) {
            return None;
        }
        let known = self.by_id.get(id)?;
        let is_good = self.sealer.opens(&known.secret, secret) && known.expires.is_none_or(|end| now < end);
        is_good.then(|| User {
            name: format!("system:bootstrap:{id}"),
            groups: known.groups.clone(),
            ..User::default()
        })
    }
}

impl Token {
    /// The ID of a token and what else its Secret says; `None` if it is none that anybody may show. The reason is logged without the token.
    fn read(secret: &Value, sealer: &Sealer) -> Option<(String, Self)> {
        let name = meta(secret, "name");
        let id = name.strip_prefix(NAME).filter(|id| is_word(id, 6))?;
        let data = |key: &str| data(secret, key).unwrap_or_default();
        let ignored = |why: &str| {
            tracing::debug!(name, why, "ignoring bootstrap token");
            None
        };
        if is_deleting(secret) || text(secret, "/type") != TYPE || data("token-id") != id {
            return ignored("its Secret is being deleted, of another type or named after another token");
        }
        if data("usage-bootstrap-authentication") != "true" {
            return ignored("usage-bootstrap-authentication is not true");
        }
        let expires = match data("expiration").as_str() {
            "" => None,
            end => match end.parse() {
                Ok(end) => Some(end),
                Err(_) => return ignored("its expiration is no time"),
            },
        };
        let Some(groups) = groups(&data("auth-extra-groups")) else {
            return ignored("auth-extra-groups has a group that is not system:bootstrappers:NAME");
        };
        let secret = data("token-secret");
        is_word(&secret, 16).then(|| (id.to_owned(), Self { secret: sealer.seal(&secret), expires, groups }))
    }
}

/// The groups of a token, those that it adds among them.
fn groups(more: &str) -> Option<Vec<String>> {
    let mut groups = BTreeSet::from([GROUP.to_owned()]);
    for group in more.split(',').filter(|_| !more.is_empty()) {
        let name = group.strip_prefix(GROUP)?.strip_prefix(':')?;
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let is_known = name.bytes().all(|byte| is_plain(byte) || b":-".contains(&byte));
        if name.len() > 256 || !is_known || !name.bytes().last().is_some_and(is_plain) {
            return None;
        }
        groups.insert(group.to_owned());
    }
    Some(groups.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    fn secret(changes: &[(&str, &str)]) -> Value {
        let mut data = json!({});
        let known = [
            ("token-id", "abcdef"),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-authentication", "true"),
        ];
        for (key, value) in known.iter().chain(changes) {
            data[*key] = STANDARD.encode(value).into();
        }
        json!({"metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"}, "type": TYPE, "data": data})
    }

    fn user(secret: &Value, token: &str) -> Option<Vec<String>> {
        let tokens = Tokens::new([secret].into_iter(), Sealer::new().unwrap());
        let user = tokens.user(token, "2026-01-01T00:00:00Z".parse().unwrap())?;
        assert_eq!(user.name, "system:bootstrap:abcdef");
        Some(user.groups)
    }

    const TOKEN: &str = "abcdef.0123456789abcdef";

    #[test]
    fn a_secret_says_whose_a_token_is() {
        let more = "system:bootstrappers:x:y-1,system:bootstrappers:a,system:bootstrappers:a";
        let (plain, ordered) = (secret(&[]), secret(&[("auth-extra-groups", more)]));
        assert_eq!(user(&plain, TOKEN).unwrap(), [GROUP]);
        let expected = [GROUP, "system:bootstrappers:a", "system:bootstrappers:x:y-1"];
        assert_eq!(user(&ordered, TOKEN).unwrap(), expected);
        assert!(user(&secret(&[("expiration", "2026-01-01T00:00:01Z")]), TOKEN).is_some());
    }

    /// See also [`Sealer`], which compares.
    #[test]
    fn security_15_other_tokens_are_nobodys() {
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
        let mut leaving = secret(&[]);
        leaving["metadata"]["deletionTimestamp"] = "2025-01-01T00:00:00Z".into();
        assert_eq!(user(&leaving, TOKEN), None);
    }
}
