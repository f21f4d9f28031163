//! Resolves image references and fetches manifests.

use http::{Method, StatusCode};

use super::{
    RegistryError, RepositoryClient, digest::DigestVerifier, response::RegistryResponse, retry::with_retries,
    transport::RegistryRequest,
};
use crate::image::{
    document::{MAX_DOCUMENT_BYTES, ManifestOrIndex, architecture, decode},
    layer::format_digest,
};

/// The `Accept` header listing the supported manifest media types, multi-platform indexes first.
const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";
/// The maximum nesting depth of image indexes.
const MAX_INDEX_DEPTH: usize = 4;

/// The result of resolving an image reference.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedReference {
    /// The image's digest, which is the index digest for a multi-platform image.
    pub(crate) digest: String,
    /// The manifest or index, if resolving had to fetch it.
    document: Option<ManifestOrIndex>,
}

impl RepositoryClient<'_> {
    /// Resolves the image reference to its current digest. Registries count a manifest GET against the pull
    /// rate limit, so this uses HEAD, and falls back to GET only if no digest is returned.
    pub(super) async fn resolve(&self) -> Result<ResolvedReference, RegistryError> {
        let target = self.reference.target();
        let limits = &self.transport.limits;
        let pinned_digest = self.reference.has_digest().then_some(target);
        match with_retries(limits, || self.head_digest(target)).await {
            Ok(Some(digest)) => {
                Ok(ResolvedReference { digest: pinned_digest.map_or(digest, str::to_owned), document: None })
            }
            Ok(None) => with_retries(limits, || self.fetch_manifest(target, pinned_digest)).await,
            // Only the response to a GET has a body that explains the rate limit.
            Err(RegistryError::Busy { .. }) => self.fetch_manifest(target, pinned_digest).await,
            Err(error) => Err(error),
        }
    }

    /// Fetches the manifest for the host platform.
    pub(super) async fn manifest(
        &self,
        resolved: ResolvedReference,
    ) -> Result<ManifestOrIndex, RegistryError> {
        let ResolvedReference { mut digest, document: mut fetched } = resolved;
        for _ in 0..MAX_INDEX_DEPTH {
            let document = match fetched.take() {
                Some(document) => document,
                None => self.fetch_by_digest(&digest).await?,
            };
            if document.config.is_some() {
                return Ok(document);
            }
            let no_match = || {
                let host_platform = format!("linux/{}", architecture());
                RegistryError::Content(format!(
                    "no match for platform {host_platform} in manifest: not found"
                ))
            };
            digest.clone_from(&document.best_manifest().ok_or_else(no_match)?.digest);
        }
        Err(RegistryError::Content(format!("more than {MAX_INDEX_DEPTH} nested indexes")))
    }

    async fn fetch_by_digest(&self, digest: &str) -> Result<ManifestOrIndex, RegistryError> {
        let limits = &self.transport.limits;
        match with_retries(limits, || self.fetch_manifest(digest, Some(digest))).await {
            // The image exists, but one of the manifests it references is missing.
            Err(RegistryError::NotFound) => {
                Err(RegistryError::Content(format!("content at {digest} not found")))
            }
            fetched => Ok(fetched?.document.unwrap_or_default()),
        }
    }

    /// Looks up a reference's digest with HEAD. Returns `None` if the registry omits the digest or rejects
    /// the request, since a GET response explains the reason in its body.
    async fn head_digest(&self, target: &str) -> Result<Option<String>, RegistryError> {
        let request = RegistryRequest {
            method: Method::HEAD,
            uri: self.uri("manifests", target)?,
            accept: ACCEPT,
            range_start: 0,
        };
        let mut response = self.send(request.clone()).await;
        let is_bad_request = |response: &RegistryResponse| response.status() == StatusCode::BAD_REQUEST;
        if response.as_ref().map_or_else(|error| matches!(error, RegistryError::Broken(_)), is_bad_request)
            && self.switch_to_tls(&request.uri).await
        {
            response = self.send(RegistryRequest { uri: self.uri("manifests", target)?, ..request }).await;
        }
        let response = match response {
            Err(RegistryError::Broken(_)) => return Ok(None),
            response => response?,
        };
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => Err(response.into_error().await),
            status if status.is_success() => Ok(content_digest(&response)),
            _ => Ok(None),
        }
    }

    async fn fetch_manifest(
        &self,
        target: &str,
        pinned_digest: Option<&str>,
    ) -> Result<ResolvedReference, RegistryError> {
        let uri = self.uri("manifests", target)?;
        let response =
            self.send(RegistryRequest { uri, accept: ACCEPT, ..RegistryRequest::default() }).await?;
        if !response.status().is_success() {
            return Err(response.into_error().await);
        }
        let expected = pinned_digest.map(str::to_owned).or_else(|| content_digest(&response));
        let body = response.read_body(MAX_DOCUMENT_BYTES).await?;
        if let Some(expected) = &expected {
            verify_digest("manifest", &body, expected)?;
        }
        let digest = expected.unwrap_or_else(|| digest_of(&body));
        let document: ManifestOrIndex =
            decode(&body).map_err(|error| RegistryError::Content(format!("manifest {digest}: {error}")))?;
        match (document.schema_version, document.config.is_some(), document.manifests.is_empty()) {
            (1, ..) => {
                Err(RegistryError::Content(format!("manifest {digest}: schema version 1 is not supported")))
            }
            // Reject the ambiguous document: different clients could read it as an index or as a manifest.
            (_, true, false) => {
                Err(RegistryError::Content(format!("manifest {digest}: both an index and a manifest")))
            }
            _ => Ok(ResolvedReference { digest, document: Some(document) }),
        }
    }
}

/// Returns the digest from a response's `Docker-Content-Digest` header, if it is valid.
fn content_digest(response: &RegistryResponse) -> Option<String> {
    let digest = response.headers().get("docker-content-digest")?.to_str().ok()?;
    DigestVerifier::for_digest(digest).is_some().then(|| digest.to_owned())
}

pub(super) fn verify_digest(kind: &str, body: &[u8], expected: &str) -> Result<(), RegistryError> {
    let hasher = DigestVerifier::for_digest(expected);
    let mut hasher =
        hasher.ok_or_else(|| RegistryError::Content(format!("unsupported digest algorithm {expected:?}")))?;
    hasher.update(body);
    match hasher.matches() {
        true => Ok(()),
        false => Err(RegistryError::Content(format!("{kind} {expected}: digest mismatch"))),
    }
}

fn digest_of(body: &[u8]) -> String {
    use sha2::Digest;
    format_digest(&sha2::Sha256::digest(body))
}
