//! The kube-apiserver flags for encryption at rest.

use std::path::PathBuf;

use clap::Args;
use kube_api::Builder;
use kube_api::encrypt::Encryption;
use kube_api::internal::BuilderExt;
use kube_api_values::duration;
use kube_cluster_compose::Failure;

/// The flags that configure encryption at rest.
#[derive(Args, Clone, Debug, Default)]
pub struct EncryptionFlags {
    /// An EncryptionConfiguration: which resources are encrypted at rest, and how.
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// Whether the EncryptionConfiguration is checked every minute and reloaded when it changes.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encryption_provider_config_automatic_reload: Option<bool>,
    /// Reload the EncryptionConfiguration at this interval instead of every minute.
    // Stored arguments of earlier releases have it in ISO 8601.
    #[arg(long, hide = true, value_parser = duration::parse_stored, value_name = "DURATION")]
    encryption_provider_config_reload_interval: Option<jiff::SignedDuration>,
    /// Start even if some objects cannot be decrypted, so that they can be deleted after their key is lost.
    #[arg(long)]
    allow_undecryptable_objects: bool,
}

impl EncryptionFlags {
    /// Converts these flags back to `NAME=VALUE` arguments.
    pub fn arguments(&self) -> impl Iterator<Item = String> + use<> {
        let mut arguments = Vec::new();
        if let Some(file) = &self.encryption_provider_config {
            arguments.push(format!("encryption-provider-config={}", file.display()));
        }
        if let Some(is_on) = self.encryption_provider_config_automatic_reload {
            arguments.push(format!("encryption-provider-config-automatic-reload={is_on}"));
        }
        if let Some(interval) = self.encryption_provider_config_reload_interval {
            let interval = duration::format(interval);
            arguments.push(format!("encryption-provider-config-reload-interval={interval}"));
        }
        if self.allow_undecryptable_objects {
            arguments.push("allow-undecryptable-objects".to_owned());
        }
        arguments.into_iter()
    }

    /// Configures encryption at rest on the API server builder.
    ///
    /// # Errors
    /// Fails if the `EncryptionConfiguration` is invalid.
    pub async fn apply(&self, mut builder: Builder) -> Result<Builder, Failure> {
        builder.config_mut().require_decryptable = !self.allow_undecryptable_objects;
        let Some(path) = &self.encryption_provider_config else { return Ok(builder) };

        let mut encryption = Encryption::open(path).await?;
        if let Some(interval) = self.encryption_provider_config_reload_interval {
            encryption = encryption.reloading_every(interval.unsigned_abs());
        } else if self.encryption_provider_config_automatic_reload == Some(true) {
            encryption = encryption.reloading();
        }
        Ok(builder.encryption(encryption))
    }
}
