//! The node's registry configuration: mirrors, credentials, TLS and proxies.

use std::io;
use std::path::{Path, PathBuf};

use kube_node_seam::RegistryAuth;
use kube_node_seam::{Error, Result};
use kube_shared_base::{bounded, text};
use kube_shared_transport::Proxies;

use super::config::RegistriesConfig;
use super::connect::TlsSettings;
use super::endpoint::RegistryEndpoint;
use super::reference::ImageReference;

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
    pub(super) trust: TlsSettings,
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
    pub(super) fn routes(&self, reference: &ImageReference) -> Result<Vec<ConfiguredEndpoint>> {
        let registries = self.read_config()?;
        let route = |endpoint: RegistryEndpoint| {
            let host = registries.host(&endpoint);
            Ok(ConfiguredEndpoint {
                trust: self.load_tls(&endpoint.authority, host.tls.as_ref())?,
                auth: host.auth,
                endpoint,
            })
        };
        registries.endpoints(reference).into_iter().map(route).collect()
    }

    fn read_config(&self) -> Result<RegistriesConfig> {
        let Some(path) = &self.registries_file else { return Ok(RegistriesConfig::default()) };
        match bounded::read_regular(path, MAX_FILE_BYTES).and_then(text::decode) {
            Ok(text) => RegistriesConfig::parse(&text).map_err(|cause| self.invalid(&cause)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(RegistriesConfig::default()),
            Err(error) => Err(self.invalid(&error.to_string())),
        }
    }

    fn load_tls(&self, host: &str, tls: Option<&super::config::RegistryTlsConfig>) -> Result<TlsSettings> {
        let dir = self.registries_file.as_deref().and_then(Path::parent).unwrap_or(Path::new(""));
        let trust = tls.map_or_else(|| Ok(TlsSettings::default()), |tls| TlsSettings::read(tls, dir));
        trust.map_err(|cause| self.invalid(&format!("tls of {host:?}: {cause}")))
    }

    fn invalid(&self, cause: &str) -> Error {
        Error::Invalid(format!("{}: {cause}", self.registries_file.clone().unwrap_or_default().display()))
    }
}
