//! Downloads blobs, verifying them as they stream in and resuming after connection failures.

use http::{StatusCode, Uri, header::CONTENT_RANGE};

use super::{
    BlobDownload, RegistryError, RepositoryClient,
    digest::DigestVerifier,
    endpoint::Resource,
    response::RegistryResponse,
    retry::{Backoff, with_retries},
    transport::RegistryRequest,
};
use crate::image::document::{Descriptor, MAX_DOCUMENT_BYTES};

/// The number of downloaded bytes that counts as progress and resets the retry budget.
const MIN_PROGRESS_BYTES: u64 = 1 << 20;

impl RepositoryClient<'_> {
    /// Fetches an image's config blob.
    pub(super) async fn fetch_config(&self, blob: &Descriptor) -> Result<Vec<u8>, RegistryError> {
        // This validates the digest before it becomes part of a request path.
        let verifier = DigestVerifier::require(&blob.digest)?;
        let uri = self.uri(Resource::Blob(&blob.digest))?;

        let bytes = with_retries(&self.transport.limits, || self.fetch_small_blob(&uri)).await?;
        verifier.verify(&bytes, &format!("blob {}", blob.digest))?;
        Ok(bytes)
    }

    async fn fetch_small_blob(&self, uri: &Uri) -> Result<Vec<u8>, RegistryError> {
        let response = self.send(RegistryRequest::get(uri.clone())).await?;
        if response.status() != StatusCode::OK {
            return Err(blob_error(response, uri).await);
        }
        response.read_body(MAX_DOCUMENT_BYTES).await
    }

    /// Fetches the remainder of a download. On failure the received bytes are kept, so that another endpoint
    /// can resume.
    pub(super) async fn fetch_blob(&self, download: &mut BlobDownload) -> Result<(), RegistryError> {
        let limits = &self.transport.limits;
        let mut backoff = Backoff::new(limits);
        let mut received_at_reset = download.received;
        let mut supports_ranges = true;

        while download.received < download.size {
            let result = self.resume_blob(download, &mut supports_ranges).await;
            download.flush().await?;

            // Only new bytes count as progress, so a download that keeps restarting from the beginning
            // eventually runs out of retries.
            if download.received >= received_at_reset + MIN_PROGRESS_BYTES {
                backoff = Backoff::new(limits);
                received_at_reset = download.received;
            }
            if let Err(error) = result {
                backoff.wait(error).await?;
            }
        }
        Ok(())
    }

    /// Makes one attempt at the remainder of a download. Clears `supports_ranges` if the server mishandles a
    /// `Range` request, so that the next attempt asks for the whole blob.
    async fn resume_blob(
        &self,
        download: &mut BlobDownload,
        supports_ranges: &mut bool,
    ) -> Result<(), RegistryError> {
        let uri = self.uri(Resource::Blob(&download.digest))?;
        let is_range_request = *supports_ranges && download.received > 0;
        let range_start = if is_range_request { Some(download.received) } else { None };
        let request = RegistryRequest { range_start, ..RegistryRequest::get(uri.clone()) };
        let mut response = self.send(request).await?;

        let mut to_skip = match response.status() {
            StatusCode::PARTIAL_CONTENT if content_range_start(&response) == Some(download.received) => 0,
            // The server sends the whole blob, whose start is already in the file.
            StatusCode::OK => download.received,
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE if is_range_request => {
                *supports_ranges = false;
                return Err(response.broken("cannot be resumed"));
            }
            _ => return Err(blob_error(response, &uri).await),
        };

        while let Some(bytes) = response.next_chunk().await? {
            let skipped = usize::try_from(to_skip).unwrap_or(usize::MAX).min(bytes.len());
            to_skip -= skipped as u64;
            download.push_chunk(bytes.slice(skipped..)).await?;
        }

        if download.received != download.size {
            return Err(response.broken("the response ended early"));
        }
        Ok(())
    }
}

/// Converts an unsuccessful response to an error. A missing blob does not mean that the image is missing.
async fn blob_error(response: RegistryResponse, uri: &Uri) -> RegistryError {
    match response.into_error().await {
        RegistryError::NotFound => RegistryError::Content(format!("content at {uri} not found: not found")),
        other => other,
    }
}

/// Returns the first offset of a `Content-Range` header such as `bytes 100-199/200`.
fn content_range_start(response: &RegistryResponse) -> Option<u64> {
    let range = response.header(CONTENT_RANGE)?.strip_prefix("bytes ")?;
    let start = range.split('-').next()?;
    start.trim().parse().ok()
}
