//! A node's image handling: registry access, the `images/` import directory, and the socket for `cluster image`.

#[expect(missing_docs, reason = "internal")]
pub mod archive;
#[expect(missing_docs, reason = "internal")]
pub mod protocol;
pub mod queue;
mod server;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join, join3};
use kube_cluster_compose::Failure;
use kube_node::image::CredentialProviders;
use kube_node::internal::image::{ImportFolder, RegistryAccess};
use kube_node::runtime::embedded::EmbeddedRuntime;
use kube_node::seam::{ImageService, NetworkPlugin, Runtime};
use serde::{Deserialize, Serialize};

use super::cri;
use crate::network::reach::proxy::proxies;

/// The default file name for `--private-registry`, in the data directory.
const REGISTRIES_FILE: &str = "registries.yaml";
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// The options for a node's access to image registries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ImageOptions {
    /// A file with registry mirrors, credentials and certificates, in k3s format. Default: `registries.yaml` in the
    /// data directory.
    pub private_registry: Option<PathBuf>,
    /// A CredentialProviderConfig file, or a directory of such files.
    pub image_credential_provider_config: Option<PathBuf>,
    /// The directory of the credential providers' binaries.
    pub image_credential_provider_bin_dir: Option<PathBuf>,
}

/// Returns `options`, with unset ones taken from `earlier`.
pub fn merge(options: &ImageOptions, earlier: ImageOptions) -> ImageOptions {
    let given = options.clone();
    ImageOptions {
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
/// Fails if a file named by the options is missing or invalid, or if the runtime cannot be opened.
pub async fn open_embedded(
    options: &ImageOptions,
    dir: &Path,
    network: Arc<dyn NetworkPlugin>,
) -> Result<(EmbeddedRuntime, BoxFuture<'static, ()>), Failure> {
    let (runtime, images) = open_without_cri(options, dir, network).await?;
    let cri = cri::listen(dir, cri::server(dir, &runtime)).await?;
    Ok((runtime, join(images, cri).map(drop).boxed()))
}

/// Like [`open_embedded`], but its future does not serve CRI.
pub async fn open_without_cri(
    options: &ImageOptions,
    dir: &Path,
    network: Arc<dyn NetworkPlugin>,
) -> Result<(EmbeddedRuntime, BoxFuture<'static, ()>), Failure> {
    let access = registry_access(options, dir)?;
    let import_dir = ImportFolder::claim(dir)?;
    let runtime = super::open_embedded(dir, network).await?;
    let store = kube_node::internal::image_store(&runtime);
    store.set_registry_access(access);

    let serving = server::listen(dir, runtime.images(), Some(store.clone()))?;
    // Queued archives are loaded before any pod can start from an image that they replace.
    queue::drain(dir, store).await?;

    let pruning = prune_periodically(dir.to_owned(), runtime.images());
    let work = join3(import_dir.watch(store), serving, pruning).map(drop).boxed();
    Ok((runtime, work))
}

/// Returns a future that serves `cluster image` for a CRI runtime, which pulls and imports images itself.
/// The future never completes.
///
/// # Errors
/// Fails if `--private-registry` is set.
pub fn beside_cri(
    options: &ImageOptions,
    dir: &Path,
    runtime: &dyn Runtime,
) -> Result<BoxFuture<'static, ()>, Failure> {
    const CRI_HINT: &str = "a CRI runtime has its own settings for registries, as containerd's hosts.toml";
    if options.private_registry.is_some() {
        return Err(format!("--private-registry is for the embedded runtime: {CRI_HINT}").into());
    }
    if dir.join(REGISTRIES_FILE).exists() {
        tracing::warn!("{} has no effect: {CRI_HINT}", dir.join(REGISTRIES_FILE).display());
    }
    server::listen(dir, runtime.images(), None)
}

/// Validates the registries file.
pub fn check(options: &ImageOptions, dir: &Path) -> Result<(), Failure> {
    registry_access(options, dir).map(drop)
}

fn registry_access(options: &ImageOptions, dir: &Path) -> Result<RegistryAccess, Failure> {
    if let Some(file) = &options.private_registry {
        std::fs::metadata(file).map_err(|error| format!("--private-registry {}: {error}", file.display()))?;
    }
    let mut access = RegistryAccess::default();
    access.registries_file =
        Some(options.private_registry.clone().unwrap_or_else(|| dir.join(REGISTRIES_FILE)));
    access.proxies = proxies().clone();
    access.validate()?;
    Ok(access)
}

/// Loads the configured image credential provider plugins, and names the places of the Docker configuration.
///
/// # Errors
/// Fails if their configuration is invalid or a plugin binary is missing.
pub fn credential_providers(options: &ImageOptions) -> Result<CredentialProviders, Failure> {
    let providers =
        match (&options.image_credential_provider_config, &options.image_credential_provider_bin_dir) {
            (Some(config), Some(bin_dir)) => CredentialProviders::load(config, bin_dir)?,
            _ => CredentialProviders::default(),
        };

    let docker_config_dirs = match std::env::home_dir() {
        Some(home) => vec![home, PathBuf::from("/")],
        None => vec![PathBuf::from("/")],
    };
    Ok(providers.with_docker_config_in(docker_config_dirs))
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
