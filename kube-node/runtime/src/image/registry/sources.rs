//! Pulls an image from its mirrors in order, falling back to its registry.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{BlobDownload, RegistryError, RepositoryClient, ResolvedReference};
use crate::image::document::ManifestOrIndex;

/// The endpoints for one pull. Each fetch tries them in order, starting with the endpoint that resolved the
/// image reference.
#[derive(Debug)]
pub(crate) struct PullEndpoints<'a> {
    repositories: Vec<RepositoryClient<'a>>,
    first: AtomicUsize,
}

/// The errors of the endpoints tried so far.
#[derive(Default)]
struct EndpointErrors(Vec<(String, RegistryError)>);

impl<'a> PullEndpoints<'a> {
    pub(super) fn new(repositories: Vec<RepositoryClient<'a>>) -> Self {
        Self { repositories, first: AtomicUsize::new(0) }
    }

    /// Resolves the image reference to its current digest.
    pub(crate) async fn resolve(&self) -> Result<ResolvedReference, RegistryError> {
        let mut errors = EndpointErrors::default();
        for (number, repository) in self.repositories.iter().enumerate() {
            if let Some(resolved) = errors.record(repository, repository.resolve().await)? {
                self.first.store(number, Ordering::Relaxed);
                return Ok(resolved);
            }
        }
        Err(errors.into_error())
    }

    /// Fetches the manifest for the host platform, and the image config.
    pub(crate) async fn manifest_and_config(
        &self,
        resolved: ResolvedReference,
    ) -> Result<(ManifestOrIndex, Vec<u8>), RegistryError> {
        let mut errors = EndpointErrors::default();
        for repository in self.remaining() {
            let described = async {
                let manifest = repository.manifest(resolved.clone()).await?;
                let config = repository.fetch_config(&manifest.config.clone().unwrap_or_default()).await?;
                Ok((manifest, config))
            };
            if let Some(described) = errors.record(repository, described.await)? {
                return Ok(described);
            }
        }
        Err(errors.into_error())
    }

    /// Downloads the remainder of a blob.
    pub(crate) async fn fetch_blob(&self, download: &mut BlobDownload) -> Result<(), RegistryError> {
        let mut errors = EndpointErrors::default();
        for repository in self.remaining() {
            if errors.record(repository, repository.fetch_blob(download).await)?.is_some() {
                return Ok(());
            }
        }
        Err(errors.into_error())
    }

    fn remaining(&self) -> &[RepositoryClient<'a>] {
        self.repositories.get(self.first.load(Ordering::Relaxed)..).unwrap_or_default()
    }
}

impl EndpointErrors {
    /// Records one endpoint's result. Returns `None` if the next endpoint should be tried.
    fn record<T>(
        &mut self,
        repository: &RepositoryClient<'_>,
        result: Result<T, RegistryError>,
    ) -> Result<Option<T>, RegistryError> {
        match result {
            Ok(value) => {
                // A mirror that lacks an image is normal.
                for (endpoint, fault) in
                    self.0.iter().filter(|(_, fault)| !matches!(fault, RegistryError::NotFound))
                {
                    tracing::info!(endpoint, ?fault, "registry endpoint failed, using the next one");
                }
                Ok(Some(value))
            }
            Err(fault @ RegistryError::Local(_)) => Err(fault),
            Err(fault) => {
                self.0.push((repository.endpoint.authority.clone(), fault));
                Ok(None)
            }
        }
    }

    fn into_error(mut self) -> RegistryError {
        match self.0.len() {
            1 => self.0.remove(0).1,
            _ => RegistryError::Content(
                Vec::from_iter(self.0.iter().map(|(at, fault)| format!("{at}: {}", fault.reason())))
                    .join("; "),
            ),
        }
    }
}
