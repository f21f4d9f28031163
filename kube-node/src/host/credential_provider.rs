//! Kubelet credential provider plugins: executables that supply registry credentials before an image pull.

mod config;
mod plugin;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use self::config::TokenAttributes;
pub(crate) use self::plugin::{CredentialProviderPlugin, ServiceAccountInfo};
use crate::{Error, Result};

/// The plugins of a `CredentialProviderConfig` (`kubelet.config.k8s.io/v1`). They work with every runtime,
/// including CRI runtimes.
///
/// # Example
/// ```
/// use kube_node::image::CredentialProviders;
///
/// # let scratch = tempfile::tempdir()?;
/// # let bin_dir = scratch.path();
/// # let file = bin_dir.join("providers.yaml");
/// # std::os::unix::fs::symlink(std::env::current_exe()?, bin_dir.join("registry-login"))?;
/// std::fs::write(&file, "
/// apiVersion: kubelet.config.k8s.io/v1
/// kind: CredentialProviderConfig
/// providers:
/// - name: registry-login
///   apiVersion: credentialprovider.kubelet.k8s.io/v1
///   matchImages: [registry.example.com]
///   defaultCacheDuration: 1h
/// ")?;
/// let providers = CredentialProviders::load(&file, bin_dir)?.with_docker_config_in(["/home/ci".into()]);
///
/// // A missing plugin is reported now, not at the first pull.
/// assert!(CredentialProviders::load(&file, &bin_dir.join("empty")).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct CredentialProviders {
    plugins: Arc<Vec<CredentialProviderPlugin>>,
    home_dirs: Vec<PathBuf>,
}

// The inner locks guard credential caches, which remain valid after a panic.
impl std::panic::UnwindSafe for CredentialProviders {}
impl std::panic::RefUnwindSafe for CredentialProviders {}

impl CredentialProviders {
    /// Loads the configuration named by `--image-credential-provider-config`: a file, or a directory of
    /// `.json`, `.yaml` and `.yml` files. The plugin binaries are in `bin_dir`. Does blocking I/O.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the file and the cause if the configuration is invalid or a plugin
    /// binary is missing.
    pub fn load(config: &Path, bin_dir: &Path) -> Result<Self> {
        let providers = config::read(config).map_err(|error| Error::Invalid(error.to_string()))?;
        let plugins = providers.into_iter().map(|provider| CredentialProviderPlugin::new(provider, bin_dir));
        Ok(Self { plugins: Arc::new(plugins.collect::<Result<_>>()?), home_dirs: Vec::new() })
    }

    /// Also searches these home directories for `.docker/config.json` and `.dockercfg`. The kubelet's root
    /// directory is always searched first, for `config.json` and `.dockercfg`.
    #[must_use]
    pub fn with_docker_config_in(self, home_dirs: impl IntoIterator<Item = PathBuf>) -> Self {
        Self { home_dirs: home_dirs.into_iter().collect(), ..self }
    }

    pub(crate) fn home_dirs(&self) -> &[PathBuf] {
        &self.home_dirs
    }

    pub(crate) fn plugins(&self) -> &[CredentialProviderPlugin] {
        &self.plugins
    }
}

#[cfg(test)]
mod tests;
