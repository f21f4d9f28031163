//! How a node gets to registries.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_api_dial::Proxies;
use kube_node_seam::RegistryAuth;
use kube_node_seam::{Error, Result};

use super::config::Registries;
use super::connect::Trust;
use super::endpoint::Endpoint;
use super::reference::Reference;

/// The largest `registries.yaml`, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// How an [`ImageStore`](crate::image::ImageStore) gets to registries. The default goes to each directly, and trusts the system's CAs.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RegistryAccess {
    /// A `registries.yaml` in k3s's format: mirrors, credentials, certificates. It and the files that it names are read for each pull; while it
    /// does not exist it counts as empty, and while it is invalid pulls fail.
    pub registries_file: Option<PathBuf>,
    /// The proxies to go through.
    pub proxies: Proxies,
}

/// An endpoint, and what the file has for it.
pub(super) struct Route {
    pub(super) endpoint: Endpoint,
    pub(super) auth: Option<RegistryAuth>,
    pub(super) trust: Trust,
}

impl RegistryAccess {
    /// Checks the file and the certificates that it names. Blocks.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the file's name and the cause.
    pub fn validate(&self) -> Result<()> {
        for (name, host) in &self.read()?.hosts {
            self.trust(name, host.tls.as_ref())?;
        }
        Ok(())
    }

    /// Where an image is looked for, in order. Blocks.
    pub(super) fn routes(&self, reference: &Reference) -> Result<Vec<Route>> {
        let registries = self.read()?;
        let route = |endpoint: Endpoint| {
            let host = registries.host(&endpoint);
            Ok(Route {
                trust: self.trust(&endpoint.authority, host.tls.as_ref())?,
                auth: host.auth,
                endpoint,
            })
        };
        registries.endpoints(reference).into_iter().map(route).collect()
    }

    fn read(&self) -> Result<Registries> {
        let Some(path) = &self.registries_file else { return Ok(Registries::default()) };
        match fs::metadata(path)
            .and_then(|meta| (meta.len() <= MAX_FILE).then(|| kube_api_compat::text::read(path)).transpose())
        {
            Ok(Some(text)) => Registries::parse(&text).map_err(|cause| self.invalid(&cause)),
            Ok(None) => Err(self.invalid(&format!("larger than {MAX_FILE} bytes"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Registries::default()),
            Err(error) => Err(self.invalid(&error.to_string())),
        }
    }

    fn trust(&self, host: &str, tls: Option<&super::config::Tls>) -> Result<Trust> {
        let folder = self.registries_file.as_deref().and_then(Path::parent).unwrap_or(Path::new(""));
        let trust = tls.map_or_else(|| Ok(Trust::default()), |tls| Trust::read(tls, folder));
        trust.map_err(|cause| self.invalid(&format!("tls of {host:?}: {cause}")))
    }

    fn invalid(&self, cause: &str) -> Error {
        Error::Invalid(format!("{}: {cause}", self.registries_file.clone().unwrap_or_default().display()))
    }
}
