//! Downloads blobs, verifying them as they stream in and resuming after connection failures.

use http::{StatusCode, Uri, header::CONTENT_RANGE};

use super::{
    BlobDownload, RegistryError, RepositoryClient,
    manifest::verify_digest,
    response::RegistryResponse,
    retry::{Backoff, with_retries},
    transport::RegistryRequest,
};
use crate::image::document::{MAX_DOCUMENT_BYTES, ManifestOrIndex};

/// The number of downloaded bytes that counts as progress and resets the retry budget.
const MIN_PROGRESS_BYTES: u64 = 1 << 20;

impl RepositoryClient<'_> {
    /// Fetches an image's config blob.
    pub(super) async fn fetch_config(&self, blob: &ManifestOrIndex) -> Result<Vec<u8>, RegistryError> {
        if !super::is_digest(&blob.digest) {
            return Err(RegistryError::Content(format!("unsupported digest algorithm {:?}", blob.digest)));
        }
        let uri = self.uri("blobs", &blob.digest)?;
        let attempt = || async {
            match self.send(RegistryRequest { uri: uri.clone(), ..RegistryRequest::default() }).await? {
                response if response.status() == StatusCode::OK => {
                    response.read_body(MAX_DOCUMENT_BYTES).await
                }
                response => Err(blob_error(response, &uri).await),
            }
        };
        let bytes = with_retries(&self.transport.limits, attempt).await?;
        verify_digest("blob", &bytes, &blob.digest).map(|()| bytes)
    }

    /// Fetches the remainder of a download. On failure the received bytes are kept, so that another endpoint
    /// can resume.
    pub(super) async fn fetch_blob(&self, download: &mut BlobDownload) -> Result<(), RegistryError> {
        let limits = &self.transport.limits;
        // The furthest offset downloaded only rises, so a download that keeps restarting from the beginning
        // eventually runs out of retries.
        let mut backoff = Backoff::new(limits);
        let mut high_water = download.received;
        let mut supports_ranges = true;
        while download.received < download.size {
            let result = self.resume_blob(download, &mut supports_ranges).await;
            download.flush().await?;
            if download.received >= high_water + MIN_PROGRESS_BYTES {
                backoff = Backoff::new(limits);
                high_water = download.received;
            }
            if let Err(error) = result {
                backoff.wait(error).await?;
            }
        }
        Ok(())
    }

    async fn resume_blob(
        &self,
        download: &mut BlobDownload,
        supports_ranges: &mut bool,
    ) -> Result<(), RegistryError> {
        let uri = self.uri("blobs", &download.digest)?;
        let from = if *supports_ranges { download.received } else { 0 };
        let mut response = self
            .send(RegistryRequest { uri: uri.clone(), range_start: from, ..RegistryRequest::default() })
            .await?;
        let mut to_skip = match response.status() {
            StatusCode::PARTIAL_CONTENT if starts_at(response.headers(), download.received) => 0,
            StatusCode::OK => download.received,
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE if from > 0 => {
                *supports_ranges = false;
                return Err(RegistryError::Broken(format!("{}: cannot be resumed", response.request_label)));
            }
            _ => return Err(blob_error(response, &uri).await),
        };
        while let Some(bytes) = response.next_chunk().await? {
            let skipped = usize::try_from(to_skip).map_or(bytes.len(), |to_skip| to_skip.min(bytes.len()));
            to_skip -= skipped as u64;
            download.push_chunk(bytes.slice(skipped..)).await?;
        }
        match download.received == download.size {
            true => Ok(()),
            false => {
                Err(RegistryError::Broken(format!("{}: the response ended early", response.request_label)))
            }
        }
    }
}

async fn blob_error(response: RegistryResponse, uri: &Uri) -> RegistryError {
    match response.into_error().await {
        RegistryError::NotFound => RegistryError::Content(format!("content at {uri} not found: not found")),
        other => other,
    }
}

/// Returns whether a partial response's `Content-Range` starts at `offset`.
fn starts_at(headers: &http::HeaderMap, offset: u64) -> bool {
    let range = headers.get(CONTENT_RANGE).and_then(|value| value.to_str().ok());
    let start = range.and_then(|range| range.strip_prefix("bytes ")?.split('-').next()?.trim().parse().ok());
    start == Some(offset)
}
