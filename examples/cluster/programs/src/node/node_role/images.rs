//! A node's image handling: registry access, the `images/` import directory, and the socket for `cluster image`.

#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod protocol;
#[doc(hidden)]
pub mod queue;
mod server;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::{BoxFuture, FutureExt, join, join3};
use kube_cluster_compose::Failure;
use kube_node::image::{CredentialProviders, ImportFolder, RegistryAccess};
use kube_node::runtime::embedded::EmbeddedRuntime;
use kube_node::seam::{ImageService, NetworkPlugin, Runtime};
use serde::{Deserialize, Serialize};

use super::{cri, open_embedded_with};
use crate::network::reach::proxy::proxies;
use crate::system::host;

/// The default file name for `--private-registry`, in the data directory.
const REGISTRIES_FILE: &str = "registries.yaml";
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// The flags that configure a node's access to image registries.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct ImageFlags {
    /// Path to a file with registry mirrors, credentials and certificates, in k3s format; changes apply from
    /// the next pull [default: registries.yaml in the data directory].
    #[arg(long, value_parser = host::absolute, value_name = "FILE")]
    pub private_registry: Option<PathBuf>,
    /// Path to a CredentialProviderConfig file, or a directory of such files, which configures the plugins
    /// that provide registry credentials.
    #[arg(long, requires = "image_credential_provider_bin_dir", value_parser = host::absolute, value_name = "PATH")]
    pub image_credential_provider_config: Option<PathBuf>,
    /// The directory of the image credential provider plugin binaries.
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    pub image_credential_provider_bin_dir: Option<PathBuf>,
}

impl ImageFlags {
    /// Returns these flags, with unset ones taken from `earlier`.
    #[doc(hidden)]
    pub fn or(&self, earlier: Self) -> Self {
        let given = self.clone();
        Self {
            private_registry: given.private_registry.or(earlier.private_registry),
            image_credential_provider_config: given
                .image_credential_provider_config
                .or(earlier.image_credential_provider_config),
            image_credential_provider_bin_dir: given
                .image_credential_provider_bin_dir
                .or(earlier.image_credential_provider_bin_dir),
        }
    }

    /// Opens the embedded runtime in `dir` with its registry settings. Also returns a future that imports
    /// `images/` and serves `cluster image` and CRI. That future never completes, and must be running before
    /// pods can pull missing images.
    ///
    /// # Errors
    /// Fails if a file named by the flags is missing or invalid, or if [`open_embedded_with`] fails.
    pub async fn open_embedded(
        &self,
        dir: &Path,
        network: Arc<dyn NetworkPlugin>,
    ) -> Result<(EmbeddedRuntime, BoxFuture<'static, ()>), Failure> {
        let (runtime, images) = self.open_without_cri(dir, network).await?;
        let cri = cri::listen(dir, cri::server(dir, &runtime)).await?;
        Ok((runtime, join(images, cri).map(drop).boxed()))
    }

    #[doc(hidden)]
    pub async fn open_without_cri(
        &self,
        dir: &Path,
        network: Arc<dyn NetworkPlugin>,
    ) -> Result<(EmbeddedRuntime, BoxFuture<'static, ()>), Failure> {
        let access = self.registry_access(dir)?;
        let import_dir = ImportFolder::claim(dir)?;
        let runtime = open_embedded_with(dir, network).await?;
        runtime.image_store().set_registry_access(access);
        let serving = server::listen(dir, runtime.images(), Some(runtime.image_store().clone()))?;
        queue::drain(dir, runtime.image_store()).await?;
        let pruning = prune_periodically(dir.to_owned(), runtime.images());
        let work = join3(import_dir.watch(runtime.image_store()), serving, pruning).map(drop).boxed();
        Ok((runtime, work))
    }

    /// Returns a future that serves `cluster image` for a CRI runtime, which pulls and imports images itself.
    /// The future never completes.
    ///
    /// # Errors
    /// Fails if `--private-registry` is set.
    pub fn beside_cri(&self, dir: &Path, runtime: &dyn Runtime) -> Result<BoxFuture<'static, ()>, Failure> {
        const CRI_HINT: &str =
            "a CRI runtime has its own settings for registries, as containerd's hosts.toml";
        if self.private_registry.is_some() {
            return Err(format!("--private-registry is for the embedded runtime: {CRI_HINT}").into());
        }
        if dir.join(REGISTRIES_FILE).exists() {
            tracing::warn!("{} has no effect: {CRI_HINT}", dir.join(REGISTRIES_FILE).display());
        }
        server::listen(dir, runtime.images(), None)
    }

    /// Validates the registries file.
    #[doc(hidden)]
    pub fn check(&self, dir: &Path) -> Result<(), Failure> {
        self.registry_access(dir).map(drop)
    }

    fn registry_access(&self, dir: &Path) -> Result<RegistryAccess, Failure> {
        if let Some(file) = &self.private_registry {
            std::fs::metadata(file)
                .map_err(|error| format!("--private-registry {}: {error}", file.display()))?;
        }
        let mut access = RegistryAccess::default();
        access.registries_file =
            Some(self.private_registry.clone().unwrap_or_else(|| dir.join(REGISTRIES_FILE)));
        access.proxies = proxies().clone();
        access.validate()?;
        Ok(access)
    }

    /// Loads the configured image credential provider plugins, and names the places of the Docker configuration.
    ///
    /// # Errors
    /// Fails if their configuration is invalid or a plugin binary is missing.
    pub fn credential_providers(&self) -> Result<CredentialProviders, Failure> {
        let providers =
            match (&self.image_credential_provider_config, &self.image_credential_provider_bin_dir) {
                (Some(config), Some(bin_dir)) => CredentialProviders::load(config, bin_dir)?,
                _ => CredentialProviders::default(),
            };
        Ok(providers.with_docker_config_in(std::env::home_dir().into_iter().chain(["/".into()])))
    }
}

/// Deletes the layers that no image and no container uses, such as those of an earlier binary.
async fn prune_periodically(dir: PathBuf, images: Arc<dyn ImageService>) {
    loop {
        tokio::time::sleep(PRUNE_INTERVAL).await;

        // An interrupted pull resumes from its downloads and its finished layers.
        let has_downloads = dir.join("downloads").read_dir().is_ok_and(|mut files| files.next().is_some());
        if !has_downloads && let Err(error) = images.prune().await {
            tracing::debug!(%error, "failed to delete unused image layers");
        }
    }
}
