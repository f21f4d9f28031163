//! Resolves image references and fetches manifests.

use http::{Method, StatusCode};

use super::{
    RegistryError, RepositoryClient,
    digest::{DigestVerifier, is_digest},
    endpoint::Resource,
    response::RegistryResponse,
    retry::with_retries,
    transport::RegistryRequest,
};
use crate::image::{
    document::{
        ImageManifest, MAX_DOCUMENT_BYTES, MAX_INDEX_DEPTH, ManifestOrIndex, RawManifest, architecture,
        decode,
    },
    layer::digest_of,
};

/// The `Accept` header listing the supported manifest media types, multi-platform indexes first.
const ACCEPT: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";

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
        let pinned_digest = if self.reference.has_digest() { Some(target) } else { None };

        let fetched = match with_retries(limits, || self.head_digest(target)).await {
            Ok(Some(reported)) => {
                // The registry cannot override a digest in the reference.
                let digest = pinned_digest.map_or(reported, str::to_owned);
                return Ok(ResolvedReference { digest, document: None });
            }
            Ok(None) => with_retries(limits, || self.fetch_manifest(target, pinned_digest)).await?,
            // Only the response to a GET has a body that explains the rate limit.
            Err(RegistryError::Busy { .. }) => self.fetch_manifest(target, pinned_digest).await?,
            Err(error) => return Err(error),
        };
        Ok(ResolvedReference { digest: fetched.digest, document: Some(fetched.document) })
    }

    /// Fetches the manifest for the host platform, and the image config.
    pub(super) async fn manifest_and_config(
        &self,
        resolved: ResolvedReference,
    ) -> Result<(ImageManifest, Vec<u8>), RegistryError> {
        let ResolvedReference { mut digest, document: mut fetched } = resolved;
        for _ in 0..MAX_INDEX_DEPTH {
            let document = match fetched.take() {
                Some(document) => document,
                None => self.fetch_by_digest(&digest).await?,
            };

            let index = match document {
                ManifestOrIndex::Manifest(manifest) => {
                    let config = self.fetch_config(&manifest.config).await?;
                    return Ok((manifest, config));
                }
                ManifestOrIndex::Index(index) => index,
            };
            let Some(best) = index.best_manifest() else {
                return Err(RegistryError::Content(format!(
                    "no match for platform linux/{} in manifest: not found",
                    architecture()
                )));
            };
            digest.clone_from(&best.digest);
        }
        Err(RegistryError::Content(format!("more than {MAX_INDEX_DEPTH} nested indexes")))
    }

    async fn fetch_by_digest(&self, digest: &str) -> Result<ManifestOrIndex, RegistryError> {
        let limits = &self.transport.limits;
        match with_retries(limits, || self.fetch_manifest(digest, Some(digest))).await {
            Ok(fetched) => Ok(fetched.document),
            // The image exists, but one of the manifests it references is missing.
            Err(RegistryError::NotFound) => {
                Err(RegistryError::Content(format!("content at {digest} not found")))
            }
            Err(error) => Err(error),
        }
    }

    /// Looks up a reference's digest with HEAD. Returns `None` if the registry omits the digest or rejects
    /// the request, since a GET response explains the reason in its body.
    async fn head_digest(&self, target: &str) -> Result<Option<String>, RegistryError> {
        let request = self.manifest_request(Method::HEAD, target)?;
        let uri = request.uri.clone();
        let mut result = self.send(request).await;

        // This is a pull's first request, so it is the one that finds out whether a localhost registry needs TLS.
        if may_be_tls_server(&result) && self.switch_to_tls(&uri).await {
            result = self.send(self.manifest_request(Method::HEAD, target)?).await;
        }

        let response = match result {
            Ok(response) => response,
            Err(RegistryError::Broken(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => Err(response.into_error().await),
            status if status.is_success() => Ok(content_digest(&response)),
            _ => Ok(None),
        }
    }

    /// Fetches a manifest or index, and verifies it against `pinned_digest` or else the digest that the registry
    /// reports.
    async fn fetch_manifest(
        &self,
        target: &str,
        pinned_digest: Option<&str>,
    ) -> Result<FetchedManifest, RegistryError> {
        let response = self.send(self.manifest_request(Method::GET, target)?).await?;
        if !response.status().is_success() {
            return Err(response.into_error().await);
        }

        let expected = pinned_digest.map(str::to_owned).or_else(|| content_digest(&response));
        let body = response.read_body(MAX_DOCUMENT_BYTES).await?;
        let digest = match expected {
            Some(digest) => {
                DigestVerifier::require(&digest)?.verify(&body, &format!("manifest {digest}"))?;
                digest
            }
            None => digest_of(&body),
        };

        let document = parse_manifest(&body, &digest)?;
        Ok(FetchedManifest { digest, document })
    }

    fn manifest_request(&self, method: Method, target: &str) -> Result<RegistryRequest, RegistryError> {
        let uri = self.uri(Resource::Manifest(target))?;
        Ok(RegistryRequest { method, uri, accept: Some(ACCEPT), range_start: None })
    }
}

/// A manifest or index with its digest.
struct FetchedManifest {
    digest: String,
    document: ManifestOrIndex,
}

/// Returns whether a TLS server might have given this result to a plain HTTP request.
fn may_be_tls_server(result: &Result<RegistryResponse, RegistryError>) -> bool {
    match result {
        Ok(response) => response.status() == StatusCode::BAD_REQUEST,
        Err(error) => matches!(error, RegistryError::Broken(_)),
    }
}

fn parse_manifest(body: &[u8], digest: &str) -> Result<ManifestOrIndex, RegistryError> {
    let document: RawManifest =
        decode(body).map_err(|error| RegistryError::Content(format!("manifest {digest}: {error}")))?;
    if document.schema_version == 1 {
        return Err(RegistryError::Content(format!("manifest {digest}: schema version 1 is not supported")));
    }

    // Reject the ambiguous document: different clients could read it as an index or as a manifest.
    if document.is_ambiguous() {
        return Err(RegistryError::Content(format!("manifest {digest}: both an index and a manifest")));
    }
    Ok(document.classify())
}

/// Returns the digest from a response's `Docker-Content-Digest` header, if it is valid.
fn content_digest(response: &RegistryResponse) -> Option<String> {
    response.header("docker-content-digest").filter(|digest| is_digest(digest)).map(str::to_owned)
}
