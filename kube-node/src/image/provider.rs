//! The kubelet's credential provider plugins: programs that are asked for a registry's credentials before a pull.

mod config;
mod plugin;

use std::path::Path;
use std::sync::Arc;

pub(crate) use self::config::TokenAttributes;
pub(crate) use self::plugin::{Account, Plugin};
use crate::{Error, Result};

/// The plugins of a `CredentialProviderConfig` (`kubelet.config.k8s.io/v1`). They serve every runtime, CRI too.
#[derive(Debug, Clone, Default)]
pub struct CredentialProviders(Arc<Vec<Plugin>>);

// The locks inside guard caches of credentials, which a panic leaves valid.
impl std::panic::UnwindSafe for CredentialProviders {}
impl std::panic::RefUnwindSafe for CredentialProviders {}

impl CredentialProviders {
    /// Reads what `--image-credential-provider-config` names, a file or a folder of `.json`, `.yaml` and `.yml` files, for the programs in
    /// `bin_dir`. Blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the file and the cause, also for a program that is missing.
    pub fn load(config: &Path, bin_dir: &Path) -> Result<Self> {
        let providers = config::read(config).map_err(Error::Invalid)?;
        let plugins = providers.into_iter().map(|provider| Plugin::new(provider, bin_dir));
        plugins.collect::<Result<_>>().map(Arc::new).map(Self)
    }

    pub(crate) fn plugins(&self) -> &[Plugin] {
        &self.0
    }
}

#[cfg(test)]
mod tests;
