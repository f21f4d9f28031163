//! The authentication flags of kube-apiserver.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use jiff::SignedDuration;
use kube_api::Clock;
use kube_api::auth::{
    Anonymous, Authentication, AuthenticationFile, AuthorizationMode, AuthorizationStep, ClassicProvider,
    OidcUsers, ReviewVersion, StaticTokens, TokenWebhook,
};
use kube_api_values::duration;
use kube_cluster_compose::Failure;

use crate::flags::authorizers;
use crate::flags::files::{in_file, read_text};

/// The allowed values of `--service-account-max-token-expiration`, in seconds.
const MAX_TOKEN_EXPIRATION_SECONDS: RangeInclusive<u64> = 3600..=1 << 32;

/// The flags for token authentication and anonymous access.
#[derive(Debug, Args)]
pub struct UserFlags {
    /// The issuer of service account tokens. If repeated, the first issues tokens and all are accepted.
    #[arg(long, default_value = "https://kubernetes.default.svc.cluster.local", value_name = "URL")]
    service_account_issuer: Vec<String>,
    /// Keys that service account tokens may be signed with, PEM [default: the signing key].
    #[arg(long, value_name = "FILE")]
    service_account_key_file: Vec<PathBuf>,
    /// The Unix socket of an external signer of service account tokens, or @name for an abstract socket. Key files
    /// then only verify tokens.
    #[arg(long, value_name = "FILE")]
    service_account_signing_endpoint: Option<String>,
    /// The JWKS URI in the discovery document [default: this server].
    #[arg(long, value_name = "URL")]
    service_account_jwks_uri: Option<String>,
    /// The maximum lifetime of a service account token, at least 1h.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    service_account_max_token_expiration: Option<SignedDuration>,
    /// Whether the expiration of automatically mounted service account tokens is extended to a year.
    #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    service_account_extend_token_expiration: bool,
    /// Accepted token audiences [default: the issuers].
    #[arg(long, value_delimiter = ',', value_name = "AUDIENCES")]
    api_audiences: Vec<String>,
    /// Whether anonymous requests are allowed, as system:anonymous [default: true].
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    anonymous_auth: Option<bool>,
    /// Enable authentication with bootstrap tokens, from Secrets of type bootstrap.kubernetes.io/token.
    #[arg(long, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    enable_bootstrap_token_auth: bool,
    /// The static token file, with lines of token,user,uid,"group,…".
    #[arg(long, value_name = "FILE")]
    token_auth_file: Option<PathBuf>,
    /// An AuthenticationConfiguration: JWT authenticators and anonymous access. Authenticators are reloaded when it changes.
    #[arg(long, conflicts_with = "oidc_issuer_url", value_name = "FILE")]
    authentication_config: Option<PathBuf>,
    /// The kubeconfig of the token authentication webhook.
    #[arg(long, value_name = "FILE")]
    authentication_token_webhook_config_file: Option<PathBuf>,
    /// The TokenReview version sent to the webhook.
    #[arg(long, default_value = "v1beta1", value_name = "VERSION")]
    authentication_token_webhook_version: ReviewVersion,
    /// How long the webhook's responses are cached.
    #[arg(long, default_value = "2m", value_parser = duration::parse, value_name = "DURATION")]
    authentication_token_webhook_cache_ttl: SignedDuration,
    #[command(flatten)]
    oidc: OidcFlags,
}

/// The `--oidc-…` flags, which configure one OpenID Connect provider.
#[derive(Debug, Args)]
struct OidcFlags {
    /// The URL of the OpenID Connect issuer.
    #[arg(long, requires = "oidc_client_id", value_name = "URL")]
    oidc_issuer_url: Option<String>,
    /// The client ID, which ID tokens must have as their audience.
    #[arg(long, requires = "oidc_issuer_url", value_name = "ID")]
    oidc_client_id: Option<String>,
    /// The CAs of the OpenID Connect issuer, PEM [default: the system's CAs].
    #[arg(long, requires = "oidc_issuer_url", value_name = "FILE")]
    oidc_ca_file: Option<PathBuf>,
    /// The claim with the user's name.
    #[arg(long, default_value = "sub", value_name = "CLAIM")]
    oidc_username_claim: String,
    /// The prefix of usernames; - for none [default: the issuer URL, unless the claim is email].
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    oidc_username_prefix: String,
    /// The claim with the user's groups.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "CLAIM")]
    oidc_groups_claim: String,
    /// The prefix of group names.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    oidc_groups_prefix: String,
    /// The allowed signing algorithms.
    #[arg(long, default_value = "RS256", value_delimiter = ',', value_name = "NAMES")]
    oidc_signing_algs: Vec<String>,
    /// A claim that ID tokens must contain with the given value, as claim=value.
    #[arg(long, value_name = "CLAIM")]
    oidc_required_claim: Vec<String>,
}

impl UserFlags {
    /// Returns the issuer of new service account tokens.
    pub fn issuer(&self) -> String {
        self.service_account_issuer.first().cloned().unwrap_or_default()
    }

    pub(crate) fn has_external_signer(&self) -> bool {
        self.service_account_signing_endpoint.as_ref().is_some_and(|socket| !socket.is_empty())
    }

    /// Returns the accepted token audiences, which default to the issuers.
    pub fn audiences(&self) -> Vec<String> {
        if self.api_audiences.is_empty() {
            return self.service_account_issuer.clone();
        }
        self.api_audiences.clone()
    }

    /// Builds the authentication config. Anonymous access is disabled if `steps` includes the `AlwaysAllow`
    /// authorizer.
    ///
    /// # Errors
    /// Fails if a flag or a file that it names is invalid.
    pub fn authentication(&self, steps: &[AuthorizationStep]) -> Result<Authentication, Failure> {
        let mut authentication = Authentication::default();
        authentication.bootstrap_tokens = self.enable_bootstrap_token_auth;
        self.configure_service_accounts(&mut authentication)?;

        if self.anonymous_auth == Some(false) {
            authentication.anonymous = Anonymous::Nowhere;
        } else if authorizers::has(steps, AuthorizationMode::AlwaysAllow) {
            // Otherwise anybody who can reach the port could do anything.
            tracing::warn!("anonymous authentication is disabled with the AlwaysAllow authorizer");
            authentication.anonymous = Anonymous::Nowhere;
        }

        if let Some(path) = &self.token_auth_file {
            let tokens = StaticTokens::from_csv(&read_text(path)?).map_err(|error| in_file(path, error))?;
            authentication.tokens.push(Arc::new(tokens));
        }
        if let Some(users) = self.oidc.authenticator(&self.service_account_issuer)? {
            authentication.tokens.push(Arc::new(users));
        }
        authentication.file = self.open_config_file(&mut authentication.anonymous)?;
        if let Some(path) = &self.authentication_token_webhook_config_file {
            let ttl = self.authentication_token_webhook_cache_ttl.try_into()?;
            let webhook = TokenWebhook::new(path, self.authentication_token_webhook_version, ttl)?;
            authentication.tokens.push(Arc::new(webhook));
        }
        Ok(authentication)
    }

    fn configure_service_accounts(&self, authentication: &mut Authentication) -> Result<(), Failure> {
        let accounts = &mut authentication.service_accounts;
        accounts.keys =
            self.service_account_key_file.iter().map(|path| read_text(path)).collect::<Result<_, _>>()?;
        // The first issuer is configured separately, as the one that issues tokens.
        accounts.issuers = self.service_account_issuer.iter().skip(1).cloned().collect();
        accounts.jwks_uri.clone_from(&self.service_account_jwks_uri);
        accounts.extended = self.service_account_extend_token_expiration;
        if self.has_external_signer() {
            accounts.signing_endpoint.clone_from(&self.service_account_signing_endpoint);
        }

        if let Some(max_expiration) = self.service_account_max_token_expiration {
            let max_expiration = Duration::try_from(max_expiration)?;
            if !MAX_TOKEN_EXPIRATION_SECONDS.contains(&max_expiration.as_secs()) {
                return Err(
                    "the service-account-max-token-expiration must be between 1 hour and 2^32 seconds".into(),
                );
            }
            accounts.longest = max_expiration;
        }
        Ok(())
    }

    /// Opens the `--authentication-config` file, if set, and applies its anonymous access setting.
    fn open_config_file(&self, anonymous: &mut Anonymous) -> Result<Option<AuthenticationFile>, Failure> {
        let Some(path) = &self.authentication_config else { return Ok(None) };
        let file = AuthenticationFile::open(path, &self.service_account_issuer)?;
        if let Some(configured) = file.anonymous.clone() {
            if self.anonymous_auth.is_some() {
                return Err("--anonymous-auth flag cannot be set when anonymous field is configured in authentication configuration file".into());
            }
            *anonymous = configured;
        }
        Ok(Some(file))
    }
}

impl OidcFlags {
    fn authenticator(&self, service_account_issuers: &[String]) -> Result<Option<OidcUsers>, Failure> {
        let (Some(url), Some(client_id)) = (&self.oidc_issuer_url, &self.oidc_client_id) else {
            return Ok(None);
        };

        let mut provider = ClassicProvider::new(url, client_id);
        provider.ca_pem = match &self.oidc_ca_file {
            Some(path) => read_text(path)?,
            None => String::new(),
        };
        provider.username_claim.clone_from(&self.oidc_username_claim);
        provider.username_prefix.clone_from(&self.oidc_username_prefix);
        provider.groups_claim.clone_from(&self.oidc_groups_claim);
        provider.groups_prefix.clone_from(&self.oidc_groups_prefix);
        provider.signing_algorithms.clone_from(&self.oidc_signing_algs);
        for claim in &self.oidc_required_claim {
            let (claim, value) = claim.split_once('=').ok_or("--oidc-required-claim must be claim=value")?;
            provider.required_claims.insert(claim.to_owned(), value.to_owned());
        }
        Ok(Some(provider.users(service_account_issuers, Clock::system())?))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestFlags {
        #[command(flatten)]
        users: UserFlags,
    }

    fn flags(text: &str) -> Result<UserFlags, String> {
        let args = std::iter::once("x").chain(text.split_whitespace());
        TestFlags::try_parse_from(args).map(|parsed| parsed.users).map_err(|error| error.to_string())
    }

    fn authentication(text: &str) -> Result<Authentication, String> {
        flags(text)?.authentication(&[]).map_err(|error| error.to_string())
    }

    #[test]
    fn kubeadm_authentication_flags_parse() {
        let text = "--enable-bootstrap-token-auth=true --service-account-issuer=https://a --service-account-issuer=https://b";
        let flags = flags(text).unwrap();
        assert_eq!((flags.issuer().as_str(), flags.audiences().len()), ("https://a", 2));
        let authentication = flags.authentication(&[]).unwrap();
        assert!(authentication.bootstrap_tokens && authentication.service_accounts.extended);
        assert_eq!(authentication.service_accounts.issuers, ["https://b"]);
    }

    #[test]
    fn oidc_is_configured_by_flags_or_config_file() {
        let oidc = "--oidc-issuer-url=https://a --oidc-client-id=b --oidc-groups-claim=groups --oidc-required-claim=x=y";
        assert_eq!(authentication(oidc).unwrap().tokens.len(), 1);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("authentication.yaml");
        let text = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous: {enabled: false}";
        std::fs::write(&path, text).unwrap();
        let file = format!("--authentication-config={}", path.display());
        assert_eq!(authentication(&file).unwrap().anonymous, Anonymous::Nowhere);
        for (text, reason) in [
            (format!("{file} {oidc}"), "cannot be used with"),
            (format!("{file} --anonymous-auth=false"), "--anonymous-auth flag cannot be set"),
            ("--oidc-issuer-url=https://a".to_owned(), "--oidc-client-id"),
            (oidc.replace("https://a", "http://a"), "URL scheme must be https"),
            ("--service-account-max-token-expiration=10m".to_owned(), "must be between 1 hour"),
            ("--token-auth-file=/no/such/file".to_owned(), "/no/such/file: No such file"),
        ] {
            let error = authentication(&text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn anonymous_auth_is_disabled_by_always_allow_or_flag() {
        let steps = [AuthorizationMode::AlwaysAllow.into()];
        assert_eq!(flags("").unwrap().authentication(&steps).unwrap().anonymous, Anonymous::Nowhere);
        assert_eq!(authentication("").unwrap().anonymous, Anonymous::Everywhere);
        assert_eq!(authentication("--anonymous-auth=false").unwrap().anonymous, Anonymous::Nowhere);
    }
}
