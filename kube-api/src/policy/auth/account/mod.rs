//! Tokens of service accounts: how they are accepted, and what new ones are made with.

mod bound;
mod discovery;
mod legacy;
mod verified;

use std::collections::BTreeMap;

use kube_api_pki::token::{Bound, Claims, PublicKey, Signed, Signer, TokenError};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::config::Config;
use kube_api_storage::user::User;

use super::{ServiceAccountTokens, TokenOwner};
use crate::policy::auth::Objects;

/// By how many seconds clocks may differ.
const LEEWAY: i64 = 60;

/// Accepts what the trusted keys have signed.
#[derive(Debug)]
pub(crate) struct Tokens {
    /// Who signs new tokens, if this server does.
    pub(crate) signer: Option<Signer>,
    keys: Vec<PublicKey>,
    verified: verified::Verified,
    issuers: Vec<String>,
    /// The server's own audiences.
    pub(crate) audiences: Vec<String>,
    pub(crate) settings: ServiceAccountTokens,
}

/// Somebody who has shown a token.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) owner: TokenOwner,
    /// What the audit event should say about the token, by key.
    pub(crate) notes: BTreeMap<String, String>,
}

impl From<TokenOwner> for Accepted {
    fn from(owner: TokenOwner) -> Self {
        Self { owner, notes: BTreeMap::new() }
    }
}

impl Tokens {
    /// `None` without any key.
    pub(crate) fn new(config: &Config, settings: ServiceAccountTokens) -> Result<Option<Self>> {
        let key = config.service_account_key.as_deref();
        let signer = key.map(|pem| Signer::from_pem(pem, &config.issuer)).transpose();
        let signer = signer.map_err(Error::internal)?;
        let mut keys = Vec::new();
        for pem in &settings.keys {
            keys.extend(PublicKey::all(pem).map_err(Error::internal)?);
        }
        // During a rotation, the keys that follow the signing one in its text are trusted too.
        let beside = key.and_then(|pem| PublicKey::all(pem).ok()).unwrap_or_default().into_iter().skip(1);
        keys.extend(beside.filter(|other| !keys.contains(other)).collect::<Vec<_>>());
        let own = signer.as_ref().map(Signer::public).filter(|own| !keys.contains(own)).cloned();
        keys.extend(own);
        let issuers = [std::slice::from_ref(&config.issuer), &settings.issuers].concat();
        let audiences = config.audiences.clone();
        Ok((!keys.is_empty()).then_some(Self {
            signer,
            keys,
            verified: Default::default(),
            issuers,
            audiences,
            settings,
        }))
    }

    /// Whose a token is. `None`: it is no service account's.
    pub(crate) async fn owner(
        &self,
        token: &str,
        audiences: &[String],
        objects: &dyn Objects,
    ) -> Result<Result<Option<Accepted>, TokenError>> {
        let Ok(signed) = Signed::parse(token) else { return Ok(Ok(None)) };
        let issuer = signed.issuer();
        let is_legacy = issuer == legacy::ISSUER;
        if !is_legacy && !self.issuers.contains(&issuer) {
            return Ok(Ok(None));
        }
        if !self.verified.check(token, || self.keys.iter().any(|key| signed.is_by(key))) {
            return Ok(Err(TokenError::Signature));
        }
        if is_legacy {
            return self.legacy(&signed, token, audiences, objects).await;
        }
        let (now, claims) = (objects.config.clock.now().as_second(), signed.claims::<Claims>());
        let checked =
            claims.and_then(|claims| self.check(&claims, audiences, now).map(|shared| (claims, shared)));
        let (claims, shared) = match checked {
            Ok(checked) => checked,
            Err(error) => return Ok(Err(error)),
        };
        if !bound::is_alive(&claims.kubernetes, objects).await? {
            return Ok(Err(TokenError::Bound));
        }
        let owner = TokenOwner::new(user(&claims)).with_audiences(shared);
        Ok(Ok(Some(Accepted { owner, notes: stale(&claims, now) })))
    }

    /// Which of the audiences a token is good for at this time.
    fn check(&self, claims: &Claims, audiences: &[String], now: i64) -> Result<Vec<String>, TokenError> {
        if now >= claims.exp.saturating_add(LEEWAY) || now < claims.nbf.saturating_sub(LEEWAY) {
            return Err(TokenError::Time);
        }
        // Whoever made a token for nobody in particular made it for this server.
        let meant = if claims.aud.0.is_empty() { &self.audiences } else { &claims.aud.0 };
        let shared: Vec<String> = audiences.iter().filter(|wanted| meant.contains(wanted)).cloned().collect();
        if shared.is_empty() { Err(TokenError::Audience) } else { Ok(shared) }
    }
}

/// What the audit event says about a token that should have been replaced.
fn stale(claims: &Claims, now: i64) -> BTreeMap<String, String> {
    let late = claims.kubernetes.warn_after.map(|end| now.saturating_sub(end)).filter(|late| *late > 0);
    let note = |late: i64| {
        let text = format!("subject: {}, seconds after warning threshold: {late}", claims.sub);
        ("authentication.k8s.io/stale-token".to_owned(), text)
    };
    late.map(note).into_iter().collect()
}

fn user(claims: &Claims) -> User {
    let bound = &claims.kubernetes;
    let mut extra = BTreeMap::new();
    let mut note = |key: &str, value: &str| {
        if !value.is_empty() {
            extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
        }
    };
    for (kind, reference) in [("pod", &bound.pod), ("node", &bound.node)] {
        if let Some(reference) = reference {
            note(&format!("{kind}-name"), &reference.name);
            note(&format!("{kind}-uid"), &reference.uid);
        }
    }
    if !claims.jti.is_empty() {
        note("credential-id", &format!("JTI={}", claims.jti));
    }
    User { extra, ..account(&bound.namespace, &bound.serviceaccount) }
}

/// A service account as a user.
fn account(namespace: &str, account: &Bound) -> User {
    let groups = ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    let name = format!("system:serviceaccount:{namespace}:{}", account.name);
    User { uid: account.uid.clone(), ..User::new(name, groups) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_pki::token::Audiences;

    const NOW: i64 = 1_800_000_000;

    fn tokens() -> Tokens {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        let config = Config { service_account_key: Some(key), ..Config::default() };
        Tokens::new(&config, ServiceAccountTokens::default()).unwrap().unwrap()
    }

    #[test]
    fn a_token_has_a_time_and_audiences() {
        let tokens = tokens();
        let own = tokens.audiences[0].as_str();
        for (exp, aud, wanted, expected) in [
            (NOW - LEEWAY + 1, &[own][..], &[own][..], Ok(vec![own.to_owned()])),
            (NOW - LEEWAY, &[own], &[own], Err(TokenError::Time)),
            (NOW + 1, &["a", "b", "c"], &["c", "x", "b"], Ok(vec!["c".to_owned(), "b".to_owned()])),
            (NOW + 1, &["a"], &["b"], Err(TokenError::Audience)),
            (NOW + 1, &[], &[own], Ok(vec![own.to_owned()])),
            (NOW + 1, &[], &["a"], Err(TokenError::Audience)),
        ] {
            let list = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
            let claims = Claims { exp, aud: Audiences(list(aud)), ..Claims::default() };
            assert_eq!(tokens.check(&claims, &list(wanted), NOW), expected, "{aud:?} {wanted:?}");
        }
    }

    #[test]
    fn a_server_trusts_the_keys_that_it_is_given() {
        let key = || rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let (old, new) = (key(), key());
        let settings = ServiceAccountTokens {
            keys: vec![format!("{}{}", old.public_key_pem(), new.public_key_pem())],
            issuers: vec!["https://before".to_owned()],
            ..ServiceAccountTokens::default()
        };
        let config = Config { service_account_key: Some(new.serialize_pem()), ..Config::default() };
        let tokens = Tokens::new(&config, settings).unwrap().unwrap();
        assert_eq!((tokens.keys.len(), tokens.issuers.len()), (2, 2));
        assert!(Tokens::new(&Config::default(), ServiceAccountTokens::default()).unwrap().is_none());
    }
}
