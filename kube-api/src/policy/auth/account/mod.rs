//! Service account tokens: their verification, and the signer for new ones.

mod bound;
mod discovery;
mod external;
mod legacy;
mod signature_cache;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kube_api_http::config::Config;
use kube_api_http::user::User;
use kube_api_pki::token::{BoundObjectRef, Claims, PublicKey, Signer, TokenError, UnverifiedToken};
use kube_api_schema::error::{Error, Result};

use super::{ServiceAccountTokens, TokenOwner};
use crate::policy::auth::AuthnStorage;
use external::{ExternalSigner, SignerError};

/// The allowed clock skew, in seconds.
const CLOCK_SKEW_SECONDS: i64 = 60;
/// The extended lifetime of an automatically mounted pod token, whose client may never reload it.
const EXTENDED_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Verifies service account tokens against the trusted keys, and holds the signer for new tokens.
#[derive(Debug)]
pub(crate) struct ServiceAccountAuthenticator {
    /// The signer for new tokens, if this server has a private key.
    signer: Option<Signer>,
    /// The external signer, which takes precedence over `signer`.
    pub(crate) external: Option<Arc<ExternalSigner>>,
    keys: Vec<PublicKey>,
    signature_cache: signature_cache::SignatureCache,
    issuers: Vec<String>,
    /// The API server's own audiences.
    pub(crate) audiences: Vec<String>,
    pub(crate) settings: ServiceAccountTokens,
}

/// The result of successfully authenticating a bearer token.
#[derive(Debug)]
pub(crate) struct AuthenticatedToken {
    pub(crate) owner: TokenOwner,
    /// The audit annotations about the token.
    pub(crate) audit_annotations: BTreeMap<String, String>,
}

/// The reason why a service account token does not authenticate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccountTokenError {
    /// The token is invalid.
    #[error(transparent)]
    Rejected(#[from] TokenError),
    /// The objects that the token is bound to could not be read, so its validity is unknown.
    #[error(transparent)]
    Storage(#[from] Error),
}

impl From<TokenOwner> for AuthenticatedToken {
    fn from(owner: TokenOwner) -> Self {
        Self { owner, audit_annotations: BTreeMap::new() }
    }
}

impl ServiceAccountAuthenticator {
    /// Creates the authenticator and connects to the external signer. Returns `None` if there is neither a key nor
    /// such a signer.
    pub(crate) async fn start(config: &Config, mut settings: ServiceAccountTokens) -> Result<Option<Self>> {
        let Some(socket) = settings.signing_endpoint.clone() else {
            return Self::new(config, settings, None);
        };
        let external = ExternalSigner::start(&socket, &config.issuer)
            .await
            .map_err(|error| signer_unavailable(&socket, error))?;

        // The default maximum lifetime is lowered to the signer's, but a configured one must be supported.
        let configured = settings.longest;
        let supported = external.max_lifetime;
        if configured > supported && configured != ServiceAccountTokens::default().longest {
            return Err(signer_unavailable(
                &socket,
                SignerError::LifetimeUnsupported { supported, configured },
            ));
        }
        settings.longest = configured.min(supported);
        Self::new(config, settings, Some(external))
    }

    fn new(
        config: &Config,
        settings: ServiceAccountTokens,
        external: Option<Arc<ExternalSigner>>,
    ) -> Result<Option<Self>> {
        let signing_pem = config.service_account_key.as_deref();
        let signer = match signing_pem {
            Some(pem) => Some(Signer::from_pem(pem, &config.issuer).map_err(Error::internal)?),
            None => None,
        };

        let mut keys = Vec::new();
        for pem in &settings.keys {
            keys.extend(PublicKey::all_from_pem(pem).map_err(Error::internal)?);
        }
        // Also trust the keys that follow the signing key in its PEM data, to support key rotation.
        if let Some(pem) = signing_pem
            && let Ok(pem_keys) = PublicKey::all_from_pem(pem)
        {
            let new_keys: Vec<_> = pem_keys.into_iter().skip(1).filter(|key| !keys.contains(key)).collect();
            keys.extend(new_keys);
        }
        if let Some(signer) = &signer
            && !keys.contains(signer.public())
        {
            keys.push(signer.public().clone());
        }
        if keys.is_empty() && external.is_none() {
            return Ok(None);
        }

        let mut issuers = vec![config.issuer.clone()];
        issuers.extend_from_slice(&settings.issuers);
        Ok(Some(Self {
            signer,
            external,
            keys,
            signature_cache: Default::default(),
            issuers,
            audiences: config.audiences.clone(),
            settings,
        }))
    }

    pub(crate) fn can_sign(&self) -> bool {
        self.signer.is_some() || self.external.is_some()
    }

    pub(crate) async fn sign(&self, claims: &Claims) -> Result<String> {
        match (&self.external, &self.signer) {
            (Some(external), _) => external
                .sign(claims)
                .await
                .map_err(|error| Error::internal(format!("failed to generate token: {error}"))),
            (None, Some(signer)) => signer.sign(claims).map_err(Error::internal),
            (None, None) => Err(Error::internal(TokenError::Sign)),
        }
    }

    /// Returns the extended lifetime of automatically mounted tokens, as far as the signer supports it.
    pub(crate) fn extended_lifetime(&self) -> Duration {
        self.external
            .as_ref()
            .map_or(EXTENDED_LIFETIME, |external| external.max_lifetime.min(EXTENDED_LIFETIME))
    }

    async fn has_valid_signature(&self, token: &str, parsed: &UnverifiedToken<'_>) -> bool {
        if self.signature_cache.check(token, || self.keys.iter().any(|key| parsed.is_signed_by(key))) {
            return true;
        }
        let Some(external) = &self.external else { return false };
        Box::pin(external.verify(token, parsed)).await
    }

    /// Authenticates a token. Returns `None` if it is not a service account token.
    pub(crate) async fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
        objects: &dyn AuthnStorage,
    ) -> Result<Option<AuthenticatedToken>, AccountTokenError> {
        let Ok(signed) = UnverifiedToken::parse(token) else { return Ok(None) };
        let issuer = signed.issuer();
        let is_legacy = issuer == legacy::ISSUER;
        if !is_legacy && !self.issuers.contains(&issuer) {
            return Ok(None);
        }
        if !self.has_valid_signature(token, &signed).await {
            return Err(TokenError::Signature.into());
        }
        if is_legacy {
            return self.authenticate_legacy(&signed, token, audiences, objects).await.map(Some);
        }

        let now = objects.config.clock.now().as_second();
        let claims: Claims = signed.claims()?;
        let valid_audiences = self.validate_claims(&claims, audiences, now)?;
        if !bound::bound_objects_exist(&claims.kubernetes, objects).await? {
            return Err(TokenError::Bound.into());
        }

        let owner = TokenOwner::new(user_from_claims(&claims)).with_audiences(valid_audiences);
        Ok(Some(AuthenticatedToken { owner, audit_annotations: stale_token_annotations(&claims, now) }))
    }

    /// Validates a token's lifetime, and returns the requested audiences that it is valid for.
    fn validate_claims(
        &self,
        claims: &Claims,
        audiences: &[String],
        now: i64,
    ) -> Result<Vec<String>, TokenError> {
        if now >= claims.exp.saturating_add(CLOCK_SKEW_SECONDS)
            || now < claims.nbf.saturating_sub(CLOCK_SKEW_SECONDS)
        {
            return Err(TokenError::Time);
        }
        // A token without audiences is valid for this server's own audiences.
        let token_audiences = if claims.aud.0.is_empty() { &self.audiences } else { &claims.aud.0 };
        let valid_audiences: Vec<String> =
            audiences.iter().filter(|requested| token_audiences.contains(requested)).cloned().collect();
        if valid_audiences.is_empty() { Err(TokenError::Audience) } else { Ok(valid_audiences) }
    }
}

fn signer_unavailable(socket: &str, error: SignerError) -> Error {
    Error::Unavailable(format!("external token signer at {socket}: {error}"))
}

/// Returns the audit annotation for a token that is used after its `warnafter` time.
fn stale_token_annotations(claims: &Claims, now: i64) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::new();
    if let Some(warn_after) = claims.kubernetes.warn_after
        && now > warn_after
    {
        let overdue = now.saturating_sub(warn_after);
        let text = format!("subject: {}, seconds after warning threshold: {overdue}", claims.sub);
        annotations.insert("authentication.k8s.io/stale-token".to_owned(), text);
    }
    annotations
}

fn user_from_claims(claims: &Claims) -> User {
    let bound = &claims.kubernetes;
    let mut user = service_account_user(&bound.namespace, &bound.serviceaccount);
    if let Some(pod) = &bound.pod {
        add_extra(&mut user, "pod-name", &pod.name);
        add_extra(&mut user, "pod-uid", &pod.uid);
    }
    if let Some(node) = &bound.node {
        add_extra(&mut user, "node-name", &node.name);
        add_extra(&mut user, "node-uid", &node.uid);
    }
    if !claims.jti.is_empty() {
        add_extra(&mut user, "credential-id", &format!("JTI={}", claims.jti));
    }
    user
}

/// Adds an `authentication.kubernetes.io` extra to a user, unless its value is empty.
fn add_extra(user: &mut User, key: &str, value: &str) {
    if !value.is_empty() {
        user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
    }
}

/// Builds the user for a ServiceAccount.
fn service_account_user(namespace: &str, account: &BoundObjectRef) -> User {
    let groups = ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    let name = format!("system:serviceaccount:{namespace}:{}", account.name);
    User { uid: account.uid.clone(), ..User::new(name, groups) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_pki::token::Audiences;

    const NOW: i64 = 1_800_000_000;

    fn tokens() -> ServiceAccountAuthenticator {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
        let config = Config { service_account_key: Some(key), ..Config::default() };
        ServiceAccountAuthenticator::new(&config, ServiceAccountTokens::default(), None).unwrap().unwrap()
    }

    #[test]
    fn service_account_token_validates_expiry_and_audiences() {
        let tokens = tokens();
        let own = tokens.audiences[0].as_str();
        for (exp, aud, requested, expected) in [
            (NOW - CLOCK_SKEW_SECONDS + 1, &[own][..], &[own][..], Ok(vec![own.to_owned()])),
            (NOW - CLOCK_SKEW_SECONDS, &[own], &[own], Err(TokenError::Time)),
            (NOW + 1, &["a", "b", "c"], &["c", "x", "b"], Ok(vec!["c".to_owned(), "b".to_owned()])),
            (NOW + 1, &["a"], &["b"], Err(TokenError::Audience)),
            (NOW + 1, &[], &[own], Ok(vec![own.to_owned()])),
            (NOW + 1, &[], &["a"], Err(TokenError::Audience)),
        ] {
            let list = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
            let claims = Claims { exp, aud: Audiences(list(aud)), ..Claims::default() };
            assert_eq!(
                tokens.validate_claims(&claims, &list(requested), NOW),
                expected,
                "{aud:?} {requested:?}"
            );
        }
    }

    #[test]
    fn service_account_authenticator_trusts_configured_keys_and_issuers() {
        let key = || rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let old = key();
        let new = key();
        let settings = ServiceAccountTokens {
            keys: vec![format!("{}{}", old.public_key_pem(), new.public_key_pem())],
            issuers: vec!["https://before".to_owned()],
            ..ServiceAccountTokens::default()
        };
        let config = Config { service_account_key: Some(new.serialize_pem()), ..Config::default() };
        let tokens = ServiceAccountAuthenticator::new(&config, settings, None).unwrap().unwrap();
        assert_eq!((tokens.keys.len(), tokens.issuers.len()), (2, 2));
        assert!(
            ServiceAccountAuthenticator::new(&Config::default(), ServiceAccountTokens::default(), None)
                .unwrap()
                .is_none()
        );
    }
}
