//! The single OIDC provider configured by the `--oidc-*` flags.

use std::collections::BTreeMap;

use kube_shared_base::Clock;

use super::file::{
    AuthenticationConfigFile, ClaimMappings, ClaimValidationRule, JwtAuthenticatorConfig, JwtIssuerConfig,
    PrefixedClaimOrExpression,
};
use super::{ConfigurationError, OidcUsers};

/// The signing algorithms that a provider can be configured to accept.
const ALGORITHMS: [&str; 9] =
    ["ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

/// An OIDC provider, as configured by upstream's `--oidc-*` flags.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClassicProvider {
    /// The provider's issuer URL.
    pub issuer_url: String,
    /// The client ID, which tokens must have as an audience.
    pub client_id: String,
    /// The CA bundle for the provider, in PEM. Default: the system roots.
    pub ca_pem: String,
    /// The claim that holds the user name. Default: `sub`.
    pub username_claim: String,
    /// The prefix for user names, or `-` for none. Default: the issuer URL and `#`, or none for the `email` claim.
    pub username_prefix: String,
    /// The claim that holds the user's groups. Default: none.
    pub groups_claim: String,
    /// The prefix for each group. Default: none.
    pub groups_prefix: String,
    /// The accepted signing algorithms. Default: `RS256`.
    pub signing_algorithms: Vec<String>,
    /// Claims that a token must have, with their required values. Default: none.
    pub required_claims: BTreeMap<String, String>,
}

impl ClassicProvider {
    /// Creates a provider from its issuer URL and client ID, with default settings.
    pub fn new(issuer_url: impl Into<String>, client_id: impl Into<String>) -> Self {
        Self {
            issuer_url: issuer_url.into(),
            client_id: client_id.into(),
            ca_pem: String::new(),
            username_claim: "sub".to_owned(),
            username_prefix: String::new(),
            groups_claim: String::new(),
            groups_prefix: String::new(),
            signing_algorithms: vec!["RS256".to_owned()],
            required_claims: BTreeMap::new(),
        }
    }

    /// Builds the token authenticator. `own` lists the service account token issuers, which the provider may
    /// not use.
    ///
    /// # Errors
    /// Returns the validation errors if the settings are invalid.
    pub fn users(self, own: &[String], clock: Clock) -> Result<OidcUsers, ConfigurationError> {
        let unknown =
            self.signing_algorithms.iter().find(|algorithm| !ALGORITHMS.contains(&algorithm.as_str()));
        if let Some(unknown) = unknown {
            return Err(ConfigurationError::Shape(format!("oidc: unsupported signing alg: {unknown:?}")));
        }
        let username_prefix = self.effective_username_prefix();

        // The flags become a configuration file with one provider, so that both share their validation.
        let required = self.required_claims.into_iter().map(|(claim, required_value)| ClaimValidationRule {
            claim,
            required_value,
            ..ClaimValidationRule::default()
        });
        let jwt = JwtAuthenticatorConfig {
            issuer: JwtIssuerConfig {
                url: self.issuer_url,
                audiences: vec![self.client_id],
                certificate_authority: self.ca_pem,
                ..JwtIssuerConfig::default()
            },
            claim_validation_rules: required.collect(),
            claim_mappings: ClaimMappings {
                username: prefixed_claim(self.username_claim, username_prefix),
                groups: prefixed_claim(self.groups_claim, self.groups_prefix),
                ..ClaimMappings::default()
            },
            user_validation_rules: Vec::new(),
        };

        let file = AuthenticationConfigFile { jwt: vec![jwt], anonymous: None };
        OidcUsers::new(file, own, &self.signing_algorithms, clock)
    }

    fn effective_username_prefix(&self) -> String {
        /// The value of `--oidc-username-prefix` that turns the prefix off. An empty one selects the default.
        const NO_PREFIX: &str = "-";

        if self.username_prefix == NO_PREFIX {
            return String::new();
        }
        if !self.username_prefix.is_empty() {
            return self.username_prefix.clone();
        }

        // By default, every name but an email address is qualified by its issuer.
        if self.username_claim == "email" { String::new() } else { format!("{}#", self.issuer_url) }
    }
}

/// Returns the mapping of a claim, which is unset if `claim` is empty.
fn prefixed_claim(claim: String, prefix: String) -> PrefixedClaimOrExpression {
    if claim.is_empty() {
        return PrefixedClaimOrExpression::default();
    }
    PrefixedClaimOrExpression { claim, prefix: Some(prefix), expression: String::new() }
}
