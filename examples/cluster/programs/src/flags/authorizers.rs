//! The API server's `--authorization-*` flags, as upstream defines them.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use jiff::SignedDuration;
use kube_api::Builder;
use kube_api::auth::{
    AbacAuthorizer, AuthorizationFile, AuthorizationMode, AuthorizationStep, Authorizer, ReviewVersion,
    WebhookAuthorizer, WebhookSettings,
};
use kube_api_values::duration;
use kube_cluster_compose::Failure;

use super::files::{in_file, read_text};

// The modes that are not an `AuthorizationMode`, because each is built from a file of its own.
const ABAC_MODE: &str = "ABAC";
const WEBHOOK_MODE: &str = "Webhook";

/// An invalid combination of authorization flags.
#[derive(Debug, thiserror::Error)]
enum AuthorizationFlagError {
    #[error("authorization-mode {0:?} is specified more than once")]
    RepeatedMode(String),
    #[error("cannot specify --authorization-webhook-config-file without mode Webhook")]
    UnusedWebhookConfig,
    #[error("cannot specify --authorization-policy-file without mode ABAC")]
    UnusedPolicyFile,
    #[error("authorization-mode Webhook's authorization config file not passed")]
    MissingWebhookConfig,
    #[error("authorization-mode ABAC's authorization policy file not passed")]
    MissingPolicyFile,
}

/// Flags that configure the API server's authorizers.
#[derive(Debug, Args)]
pub struct AuthorizationFlags {
    /// Authorizers, in order: Node, RBAC, ABAC, Webhook, AlwaysAllow, AlwaysDeny.
    #[arg(long, default_value = "Node,RBAC", value_delimiter = ',', value_name = "MODES")]
    authorization_mode: Vec<String>,
    /// An AuthorizationConfiguration, instead of the other authorization flags. It is reloaded when it changes.
    #[arg(long, conflicts_with_all = ["authorization_mode", "authorization_webhook_config_file", "authorization_policy_file"], value_name = "FILE")]
    authorization_config: Option<PathBuf>,
    /// The ABAC policy file, one Policy per line.
    #[arg(long, value_name = "FILE")]
    authorization_policy_file: Option<PathBuf>,
    /// The kubeconfig of the authorization webhook.
    #[arg(long, value_name = "FILE")]
    authorization_webhook_config_file: Option<PathBuf>,
    /// The SubjectAccessReview version sent to the webhook.
    #[arg(long, default_value = "v1beta1", value_name = "VERSION")]
    authorization_webhook_version: ReviewVersion,
    /// How long the webhook's authorized responses are cached.
    #[arg(long, default_value = "5m", value_parser = duration::parse, value_name = "DURATION")]
    authorization_webhook_cache_authorized_ttl: SignedDuration,
    /// How long the webhook's unauthorized responses are cached.
    #[arg(long, default_value = "30s", value_parser = duration::parse, value_name = "DURATION")]
    authorization_webhook_cache_unauthorized_ttl: SignedDuration,
}

impl AuthorizationFlags {
    /// Configures the authorizers on `builder`, and returns it with the authorizer chain.
    ///
    /// # Errors
    /// Fails if the flags or the files that they name are invalid.
    pub fn apply(&self, builder: Builder) -> Result<(Builder, Vec<AuthorizationStep>), Failure> {
        let Some(path) = &self.authorization_config else {
            let steps = self.steps()?;
            return Ok((builder.authorizers(steps.clone()), steps));
        };
        let file = AuthorizationFile::open(path)?;
        let steps = file.authorizers.clone();
        Ok((builder.authorization_file(file), steps))
    }

    /// Returns the authorizers of `--authorization-mode`, in order.
    fn steps(&self) -> Result<Vec<AuthorizationStep>, Failure> {
        self.validate()?;
        self.authorization_mode.iter().map(|mode| self.authorizer(mode)).collect()
    }

    fn validate(&self) -> Result<(), AuthorizationFlagError> {
        let modes = &self.authorization_mode;
        for (index, mode) in modes.iter().enumerate() {
            if modes[..index].contains(mode) {
                return Err(AuthorizationFlagError::RepeatedMode(mode.clone()));
            }
        }

        // A file without its mode would be ignored silently.
        if self.authorization_webhook_config_file.is_some() && !self.has_mode(WEBHOOK_MODE) {
            return Err(AuthorizationFlagError::UnusedWebhookConfig);
        }
        if self.authorization_policy_file.is_some() && !self.has_mode(ABAC_MODE) {
            return Err(AuthorizationFlagError::UnusedPolicyFile);
        }
        Ok(())
    }

    fn has_mode(&self, name: &str) -> bool {
        self.authorization_mode.iter().any(|mode| mode == name)
    }

    fn authorizer(&self, mode: &str) -> Result<AuthorizationStep, Failure> {
        match mode {
            ABAC_MODE => self.abac_authorizer(),
            WEBHOOK_MODE => self.webhook_authorizer(),
            _ => Ok(mode.parse::<AuthorizationMode>()?.into()),
        }
    }

    fn abac_authorizer(&self) -> Result<AuthorizationStep, Failure> {
        let Some(path) = &self.authorization_policy_file else {
            return Err(AuthorizationFlagError::MissingPolicyFile.into());
        };

        let abac = AbacAuthorizer::from_lines(&read_text(path)?).map_err(|error| in_file(path, error))?;
        let abac: Arc<dyn Authorizer> = Arc::new(abac);
        Ok(abac.into())
    }

    fn webhook_authorizer(&self) -> Result<AuthorizationStep, Failure> {
        let Some(kubeconfig) = &self.authorization_webhook_config_file else {
            return Err(AuthorizationFlagError::MissingWebhookConfig.into());
        };

        let mut settings = WebhookSettings::default();
        settings.version = self.authorization_webhook_version;
        settings.authorized_time = self.authorization_webhook_cache_authorized_ttl.try_into()?;
        settings.unauthorized_time = self.authorization_webhook_cache_unauthorized_ttl.try_into()?;
        let webhook: Arc<dyn Authorizer> = Arc::new(WebhookAuthorizer::new(kubeconfig, settings)?);
        Ok(webhook.into())
    }
}

/// Whether the authorizer chain contains the given mode.
pub fn has(steps: &[AuthorizationStep], expected: AuthorizationMode) -> bool {
    steps.iter().any(|step| matches!(step, AuthorizationStep::Mode(mode) if *mode == expected))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use kube_api::ApiServer;
    use kube_store::MemoryStore;

    use super::*;

    #[derive(Parser)]
    struct AuthorizationFlagsTestParser {
        #[command(flatten)]
        authorization_flags: AuthorizationFlags,
    }

    fn steps(flags: &str) -> Result<String, String> {
        let words = std::iter::once("x").chain(flags.split_whitespace());
        let command =
            AuthorizationFlagsTestParser::try_parse_from(words).map_err(|error| error.to_string())?;
        let builder = ApiServer::builder(Arc::new(MemoryStore::new()));
        let applied = command.authorization_flags.apply(builder).map_err(|error| error.to_string())?;
        Ok(format!("{:?}", applied.1))
    }

    #[test]
    fn authorization_modes_keep_order_and_reject_invalid_flags() {
        assert_eq!(steps("").unwrap(), "[Mode(Node), Mode(Rbac)]");
        assert_eq!(steps("--authorization-mode=RBAC,Node").unwrap(), "[Mode(Rbac), Mode(Node)]");
        for (flags, reason) in [
            ("--authorization-mode=RBAC,RBAC", "more than once"),
            ("--authorization-mode=abac", "unknown authorization mode"),
            ("--authorization-mode=ABAC", "policy file not passed"),
            ("--authorization-policy-file=/no/such/file", "without mode ABAC"),
            ("--authorization-mode=ABAC --authorization-policy-file=/no/such/file", "/no/such/file: No such"),
            ("--authorization-mode=Webhook", "config file not passed"),
            ("--authorization-webhook-config-file=/no/such/file", "without mode Webhook"),
            ("--authorization-config=/no/such/file", "/no/such/file: No such file"),
            ("--authorization-config=/no/such/file --authorization-mode=RBAC", "cannot be used with"),
        ] {
            let error = steps(flags).unwrap_err();
            assert!(error.contains(reason), "{flags}: {error}");
        }
    }
}
