//! The node's registry configuration: mirrors, credentials, TLS and proxies.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use kube_node_seam::{Error, RegistryAuth, Result};
use kube_shared_base::{bounded, text};
use kube_shared_transport::Proxies;

use super::config::{RegistriesConfig, RegistryTlsConfig};
use super::endpoint::RegistryEndpoint;
use super::reference::ImageReference;
use super::tls::TlsSettings;

/// The maximum size of `registries.yaml`, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Configures how an [`ImageStore`](crate::image::ImageStore) connects to registries. By default it connects
/// directly and trusts the system CAs.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RegistryAccess {
    /// The path of a k3s-format `registries.yaml` with mirrors, credentials and certificates. It and the
    /// files it references are read on every pull. A missing file counts as empty, and an invalid file makes
    /// pulls fail.
    pub registries_file: Option<PathBuf>,
    /// The HTTP proxies for registry connections.
    pub proxies: Proxies,
}

/// A registry endpoint with its credentials and TLS settings from `registries.yaml`.
pub(super) struct ConfiguredEndpoint {
    pub(super) endpoint: RegistryEndpoint,
    pub(super) auth: Option<RegistryAuth>,
    pub(super) tls: TlsSettings,
}

impl RegistryAccess {
    /// Validates `registries.yaml` and the certificates it references. Blocks the thread.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the file name and the cause.
    pub fn validate(&self) -> Result<()> {
        for (name, host) in &self.read_config()?.hosts {
            self.load_tls(name, host.tls.as_ref())?;
        }
        Ok(())
    }

    /// Returns the endpoints to try for an image, in order. Blocks the thread.
    pub(super) fn endpoints(&self, reference: &ImageReference) -> Result<Vec<ConfiguredEndpoint>> {
        let registries = self.read_config()?;

        let mut configured = Vec::new();
        for endpoint in registries.endpoints(reference) {
            let host = registries.host(&endpoint);
            let tls = self.load_tls(&endpoint.authority, host.tls.as_ref())?;
            configured.push(ConfiguredEndpoint { endpoint, auth: host.auth, tls });
        }
        Ok(configured)
    }

    fn read_config(&self) -> Result<RegistriesConfig> {
        let Some(path) = &self.registries_file else { return Ok(RegistriesConfig::default()) };
        match bounded::read_regular(path, MAX_FILE_BYTES).and_then(text::decode) {
            Ok(text) => RegistriesConfig::parse(&text).map_err(|error| self.invalid(error)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(RegistriesConfig::default()),
            Err(error) => Err(self.invalid(error)),
        }
    }

    /// Loads a host's certificates. Their paths are relative to `registries.yaml`.
    fn load_tls(&self, host: &str, config: Option<&RegistryTlsConfig>) -> Result<TlsSettings> {
        let Some(config) = config else { return Ok(TlsSettings::default()) };
        let dir = self.registries_file.as_deref().and_then(Path::parent).unwrap_or(Path::new(""));
        TlsSettings::read(config, dir).map_err(|error| self.invalid(format!("tls of {host:?}: {error}")))
    }

    fn invalid(&self, cause: impl Display) -> Error {
        let file = self.registries_file.as_deref().unwrap_or(Path::new(""));
        Error::Invalid(format!("{}: {cause}", file.display()))
    }
}
