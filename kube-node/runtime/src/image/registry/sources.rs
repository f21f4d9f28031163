//! Pulls an image from its mirrors in order, falling back to its registry.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{BlobDownload, RegistryError, RepositoryClient, ResolvedReference};
use crate::image::document::ImageManifest;

/// The endpoints for one pull. Each fetch tries them in order, starting with the endpoint that resolved the
/// image reference.
#[derive(Debug)]
pub(crate) struct PullEndpoints<'a> {
    repositories: Vec<RepositoryClient<'a>>,
    /// The index of the endpoint that resolved the image reference.
    first: AtomicUsize,
}

impl<'a> PullEndpoints<'a> {
    pub(super) fn new(repositories: Vec<RepositoryClient<'a>>) -> Self {
        Self { repositories, first: AtomicUsize::new(0) }
    }

    /// Resolves the image reference to its current digest.
    pub(crate) async fn resolve(&self) -> Result<ResolvedReference, RegistryError> {
        let mut failures = EndpointFailures::default();
        for (index, repository) in self.repositories.iter().enumerate() {
            match repository.resolve().await {
                Ok(resolved) => {
                    failures.log_fallback();
                    self.first.store(index, Ordering::Relaxed);
                    return Ok(resolved);
                }
                Err(error) => failures.record(repository, error)?,
            }
        }
        Err(failures.into_error())
    }

    /// Fetches the manifest for the host platform, and the image config.
    pub(crate) async fn manifest_and_config(
        &self,
        resolved: ResolvedReference,
    ) -> Result<(ImageManifest, Vec<u8>), RegistryError> {
        let mut failures = EndpointFailures::default();
        for repository in self.remaining() {
            match repository.manifest_and_config(resolved.clone()).await {
                Ok(documents) => {
                    failures.log_fallback();
                    return Ok(documents);
                }
                Err(error) => failures.record(repository, error)?,
            }
        }
        Err(failures.into_error())
    }

    /// Downloads the remainder of a blob.
    pub(crate) async fn fetch_blob(&self, download: &mut BlobDownload) -> Result<(), RegistryError> {
        let mut failures = EndpointFailures::default();
        for repository in self.remaining() {
            match repository.fetch_blob(download).await {
                Ok(()) => {
                    failures.log_fallback();
                    return Ok(());
                }
                Err(error) => failures.record(repository, error)?,
            }
        }
        Err(failures.into_error())
    }

    fn remaining(&self) -> &[RepositoryClient<'a>] {
        self.repositories.get(self.first.load(Ordering::Relaxed)..).unwrap_or_default()
    }
}

/// The errors of the endpoints tried so far.
#[derive(Default)]
struct EndpointFailures(Vec<EndpointFailure>);

struct EndpointFailure {
    endpoint: String,
    error: RegistryError,
}

impl EndpointFailures {
    /// Records an endpoint's error. A local error is returned instead, because no other endpoint would help.
    fn record(
        &mut self,
        repository: &RepositoryClient<'_>,
        error: RegistryError,
    ) -> Result<(), RegistryError> {
        if matches!(error, RegistryError::Local(_)) {
            return Err(error);
        }
        self.0.push(EndpointFailure { endpoint: repository.endpoint.authority.clone(), error });
        Ok(())
    }

    /// Logs the failures after a later endpoint has succeeded, because no error will report them.
    fn log_fallback(&self) {
        for EndpointFailure { endpoint, error } in &self.0 {
            // A mirror that lacks an image is normal.
            if !matches!(error, RegistryError::NotFound) {
                tracing::info!(endpoint, %error, "registry endpoint failed, using the next one");
            }
        }
    }

    /// Returns the only endpoint's error, or one that lists the errors of all endpoints.
    fn into_error(mut self) -> RegistryError {
        if self.0.len() == 1 {
            return self.0.remove(0).error;
        }
        let messages: Vec<String> =
            self.0.iter().map(|failure| format!("{}: {}", failure.endpoint, failure.error)).collect();
        RegistryError::Content(messages.join("; "))
    }
}
