//! The built-in auth tokens, which expire after a period without use.
//!
//! Every member must accept tokens that another member issued. A token therefore carries its user and expiry
//! time, and is signed with a key kept in the store. A member extends a token's lifetime on each use, as etcd
//! does. The signature also covers the user's password hash, so changing the password or the key invalidates
//! all earlier tokens.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use ring::hmac;
use tokio::time::Instant;

use super::model::AuthState;

/// The maximum number of cached tokens. Beyond it, the token that expires first is evicted.
const MAX_CACHED_TOKENS: usize = 10_000;

/// The extended expiry times of the tokens used on this member.
#[derive(Debug)]
pub(super) struct TokenCache {
    expiries: HashMap<String, Instant>,
    /// The lifetime of a token after its last use.
    ttl: Duration,
}

/// The current time on both the local monotonic clock and the wall clock that members share.
#[derive(Debug, Clone, Copy)]
pub(super) struct TokenTimestamp {
    pub(super) monotonic: Instant,
    pub(super) wall: SystemTime,
}

impl TokenTimestamp {
    pub(super) fn unix_seconds(self) -> u64 {
        self.wall.duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
    }
}

/// Builds the signed payload. The user name is length-prefixed so that field boundaries are unambiguous.
fn signing_payload(expiry: u64, user: &str, password: &[u8]) -> Vec<u8> {
    [&expiry.to_be_bytes()[..], &(user.len() as u64).to_be_bytes(), user.as_bytes(), password].concat()
}

/// Issues a token. Returns `None` if there is no signing key yet, or the user is unknown or has no password.
pub(super) fn sign(model: &AuthState, user: &str, now: TokenTimestamp, ttl: Duration) -> Option<String> {
    let password = model.password_hash(user).ok()??;
    let expiry = now.unix_seconds().saturating_add(ttl.as_secs());
    let tag = hmac::sign(&signing_key(model)?, &signing_payload(expiry, user, &password));
    Some(format!("{expiry:x}.{}.{}", hex::encode(user), hex::encode(tag)))
}

fn signing_key(model: &AuthState) -> Option<hmac::Key> {
    let key: &Bytes = model.token_key.as_ref()?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, key))
}

/// Verifies a token's signature and returns its user and original expiry time, or `None` if it is invalid.
pub(super) fn verify(model: &AuthState, text: &str) -> Option<(String, u64)> {
    let mut parts = text.split('.');
    let expiry = parts.next()?;
    let user = parts.next()?;
    let tag = parts.next()?;
    if parts.next().is_some() {
        return None;
    }

    let expiry = u64::from_str_radix(expiry, 16).ok()?;
    let user = String::from_utf8(hex::decode(user).ok()?).ok()?;
    let tag = hex::decode(tag).ok()?;

    let password = model.password_hash(&user).ok()??;
    let payload = signing_payload(expiry, &user, &password);
    hmac::verify(&signing_key(model)?, &payload, &tag).ok()?;
    Some((user, expiry))
}

impl TokenCache {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { expiries: HashMap::new(), ttl }
    }

    /// Returns the user of a valid, unexpired token and extends the token's lifetime.
    pub(super) fn authenticate(
        &mut self,
        model: &AuthState,
        text: &str,
        now: TokenTimestamp,
    ) -> Option<String> {
        let (user, expiry) = verify(model, text)?;
        let is_cached = self.expiries.get(text).is_some_and(|expiry| *expiry > now.monotonic);
        if !is_cached && expiry <= now.unix_seconds() {
            return None;
        }
        if !is_cached {
            self.evict_if_full(now.monotonic);
        }
        self.expiries.insert(text.to_owned(), now.monotonic + self.ttl);
        Some(user)
    }

    fn evict_if_full(&mut self, now: Instant) {
        if self.expiries.len() < MAX_CACHED_TOKENS {
            return;
        }
        self.expiries.retain(|_, expiry| *expiry > now);
        if self.expiries.len() >= MAX_CACHED_TOKENS
            && let Some((first_to_expire, _)) = self.expiries.iter().min_by_key(|(_, expiry)| **expiry)
        {
            let token = first_to_expire.clone();
            self.expiries.remove(&token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn model(password: &'static str, key: &'static str) -> AuthState {
        let mut model = AuthState::default();
        model.add_user("a".into(), password.into(), None).unwrap();
        model.token_key = Some(key.into());
        model
    }

    fn later(now: TokenTimestamp, seconds: u64) -> TokenTimestamp {
        let time = Duration::from_secs(seconds);
        TokenTimestamp { monotonic: now.monotonic + time, wall: now.wall + time }
    }

    const TTL: u64 = 300;

    fn sign(model: &AuthState, user: &str, now: TokenTimestamp) -> Option<String> {
        super::sign(model, user, now, Duration::from_secs(TTL))
    }

    fn tokens() -> TokenCache {
        TokenCache::new(Duration::from_secs(TTL))
    }

    #[test]
    fn token_is_valid_on_all_members_and_expires_when_idle() {
        let start =
            TokenTimestamp { monotonic: Instant::now(), wall: UNIX_EPOCH + Duration::from_secs(1 << 30) };
        let model = model("p", "k");
        let text = sign(&model, "a", start).unwrap();
        let mut one = tokens();
        let mut other = tokens();
        for n in 1..4 {
            assert_eq!(one.authenticate(&model, &text, later(start, n * (TTL - 1))).as_deref(), Some("a"));
        }
        assert_eq!(other.authenticate(&model, &text, later(start, TTL - 1)).as_deref(), Some("a"));
        assert_eq!(other.authenticate(&model, &text, later(start, 3 * TTL)), None);
        assert_eq!(tokens().authenticate(&model, &text, later(start, TTL)), None);
    }

    #[test]
    fn token_is_rejected_after_tampering_or_password_or_key_change() {
        let start = TokenTimestamp { monotonic: Instant::now(), wall: UNIX_EPOCH };
        let text = sign(&model("p", "k"), "a", start).unwrap();
        let mut tokens = tokens();
        assert_eq!(tokens.authenticate(&model("p", "k"), &text, start).as_deref(), Some("a"));
        for model in [model("q", "k"), model("p", "l"), AuthState::default()] {
            assert_eq!(tokens.authenticate(&model, &text, start), None);
        }
        for text in ["", "..", &text[1..], &text[..text.len() - 1], &format!("{text}.")] {
            assert_eq!(tokens.authenticate(&model("p", "k"), text, start), None, "{text}");
        }
    }

    #[test]
    fn token_cache_size_is_bounded() {
        let start = TokenTimestamp { monotonic: Instant::now(), wall: UNIX_EPOCH };
        let model = model("p", "k");
        let mut tokens = tokens();
        for n in 0..MAX_CACHED_TOKENS as u64 + 10 {
            let now = later(start, n);
            let text = sign(&model, "a", now).unwrap();
            assert!(
                tokens
                    .authenticate(&model, &text, TokenTimestamp { monotonic: start.monotonic, ..now })
                    .is_some()
            );
        }
        assert_eq!(tokens.expiries.len(), MAX_CACHED_TOKENS);
    }
}
