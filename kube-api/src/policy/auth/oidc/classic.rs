//! The one provider that flags describe.

use std::collections::BTreeMap;

use kube_api_clock::Clock;

use super::file::{ClaimRule, File, Issuer, Jwt, Mappings, Source};
use super::{ConfigurationError, OidcUsers};

/// What upstream's flags `--oidc-…` say.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClassicProvider {
    /// The provider's URL.
    pub issuer_url: String,
    /// The audience that tokens must name.
    pub client_id: String,
    /// Its CAs, PEM. Default: those of the machine.
    pub ca_pem: String,
    /// The claim with the user's name. Default: `sub`.
    pub username_claim: String,
    /// What is put before the name; `-` for nothing. Default: the URL and `#`, but for addresses (`email`).
    pub username_prefix: String,
    /// The claim with the user's groups. Default: none.
    pub groups_claim: String,
    /// What is put before each group. Default: nothing.
    pub groups_prefix: String,
    /// The algorithms that tokens may be signed by. Default: `RS256`.
    pub signing_algorithms: Vec<String>,
    /// Claims that must have these values. Default: none.
    pub required_claims: BTreeMap<String, String>,
}

const ALGORITHMS: [&str; 9] =
    ["ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

impl ClassicProvider {
    /// A provider by its URL, and whom its tokens have to be meant for.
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

    /// Its users. `own` are the issuers of service account tokens, which nobody else may be.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn users(self, own: &[String], clock: Clock) -> Result<OidcUsers, ConfigurationError> {
        let unknown = self.signing_algorithms.iter().find(|known| !ALGORITHMS.contains(&known.as_str()));
        if let Some(unknown) = unknown {
            return Err(ConfigurationError::Shape(format!("oidc: unsupported signing alg: {unknown:?}")));
        }
        let username_prefix = match (self.username_prefix.as_str(), self.username_claim.as_str()) {
            ("-", _) | ("", "email") => String::new(),
            ("", _) => format!("{}#", self.issuer_url),
            (prefix, _) => prefix.to_owned(),
        };
        let source = |claim: String, prefix: String| {
            let prefix = (!claim.is_empty()).then_some(prefix);
            Source { claim, prefix, expression: String::new() }
        };
        let required = self.required_claims.into_iter();
        let required = required.map(|(claim, required_value)| ClaimRule {
            claim,
            required_value,
            ..ClaimRule::default()
        });
        let jwt = Jwt {
            issuer: Issuer {
                url: self.issuer_url,
                audiences: vec![self.client_id],
                certificate_authority: self.ca_pem,
                ..Issuer::default()
            },
            claim_validation_rules: required.collect(),
            claim_mappings: Mappings {
                username: source(self.username_claim, username_prefix),
                groups: source(self.groups_claim, self.groups_prefix),
                ..Mappings::default()
            },
            user_validation_rules: Vec::new(),
        };
        OidcUsers::new(File { jwt: vec![jwt], anonymous: None }, own, &self.signing_algorithms, clock)
    }
}
