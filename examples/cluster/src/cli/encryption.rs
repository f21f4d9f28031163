//! The flags about encryption at rest that a stock kube-apiserver has.

use std::path::PathBuf;

use clap::Args;
use kube_api::Builder;
use kube_api::encrypt::Encryption;

use crate::cli::Failure;

/// Which objects are encrypted in the store.
#[derive(Args, Clone, Debug, Default)]
pub struct EncryptionFlags {
    /// An EncryptionConfiguration: which resources are encrypted at rest, and how.
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,
    /// Whether the EncryptionConfiguration is checked every minute and reloaded when it changes.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encryption_provider_config_automatic_reload: Option<bool>,
    /// Start although some objects cannot be decrypted, to delete them when their key is lost.
    #[arg(long)]
    allow_undecryptable_objects: bool,
}

impl EncryptionFlags {
    /// Builds the server with what they say.
    ///
    /// # Errors
    /// If the file makes no sense.
    pub async fn apply(&self, builder: Builder) -> Result<Builder, Failure> {
        Ok(self.open().await?(builder))
    }

    /// Reads the file; what [`apply`](Self::apply) does with it.
    pub(crate) async fn open(&self) -> Result<impl FnOnce(Builder) -> Builder + Send + use<>, Failure> {
        let mut encryption = None;
        if let Some(path) = &self.encryption_provider_config {
            let (read, reloads) =
                (Encryption::open(path).await?, self.encryption_provider_config_automatic_reload);
            encryption = Some(if reloads.unwrap_or_default() { read.reloading() } else { read });
        }
        let is_lenient = self.allow_undecryptable_objects;
        Ok(move |builder: Builder| {
            let builder = if is_lenient { builder } else { builder.require_decryptable() };
            encryption.into_iter().fold(builder, Builder::encryption)
        })
    }
}
