//! Blobs: checked while they arrive, resumed where a connection broke.

use http::{StatusCode, Uri, header::CONTENT_RANGE};

use super::{
    Download, Fault, Repository,
    answer::Answer,
    manifest::check,
    patience::{Patience, persist},
    transport::Ask,
};
use crate::image::document::{Document, MAX_DOCUMENT};

/// A connection that brought as much as this counts as one that works: what comes after gets all attempts again.
const PROGRESS: u64 = 1 << 20;

impl Repository<'_> {
    /// Fetches an image's configuration.
    pub(super) async fn config(&self, blob: &Document) -> Result<Vec<u8>, Fault> {
        if !super::is_digest(&blob.digest) {
            return Err(Fault::Content(format!("unsupported digest algorithm {:?}", blob.digest)));
        }
        let uri = self.uri("blobs", &blob.digest)?;
        let attempt = || async {
            match self.ask(Ask { uri: uri.clone(), ..Ask::default() }).await? {
                answer if answer.status() == StatusCode::OK => answer.read(MAX_DOCUMENT).await,
                answer => Err(refusal(answer, &uri).await),
            }
        };
        let bytes = persist(&self.transport.limits, attempt).await?;
        check("blob", &bytes, &blob.digest).map(|()| bytes)
    }

    /// Fetches what a download lacks. When this fails, the download has what came, and another server may go on.
    pub(super) async fn blob(&self, download: &mut Download) -> Result<(), Fault> {
        let limits = &self.transport.limits;
        // The mark only rises, so that a download that starts again and again comes to an end.
        let (mut patience, mut mark, mut has_ranges) = (Patience::new(limits), download.received, true);
        while download.received < download.size {
            let result = self.continue_blob(download, &mut has_ranges).await;
            download.flush().await?;
            if download.received >= mark + PROGRESS {
                (patience, mark) = (Patience::new(limits), download.received);
            }
            if let Err(fault) = result {
                patience.wait(fault).await?;
            }
        }
        Ok(())
    }

    async fn continue_blob(&self, download: &mut Download, has_ranges: &mut bool) -> Result<(), Fault> {
        let (uri, from) =
            (self.uri("blobs", &download.digest)?, if *has_ranges { download.received } else { 0 });
        let mut answer = self.ask(Ask { uri: uri.clone(), from, ..Ask::default() }).await?;
        let mut known = match answer.status() {
            StatusCode::PARTIAL_CONTENT if starts_at(answer.headers(), download.received) => 0,
            StatusCode::OK => download.received,
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE if from > 0 => {
                *has_ranges = false;
                return Err(Fault::Broken(format!("{}: cannot be resumed", answer.asked)));
            }
            _ => return Err(refusal(answer, &uri).await),
        };
        while let Some(bytes) = answer.next().await? {
            let skipped = usize::try_from(known).map_or(bytes.len(), |known| known.min(bytes.len()));
            known -= skipped as u64;
            download.take(bytes.slice(skipped..)).await?;
        }
        match download.received == download.size {
            true => Ok(()),
            false => Err(Fault::Broken(format!("{}: the response ended early", answer.asked))),
        }
    }
}

async fn refusal(answer: Answer, uri: &Uri) -> Fault {
    match answer.refusal().await {
        Fault::NotFound => Fault::Content(format!("content at {uri} not found: not found")),
        other => other,
    }
}

/// Whether a partial answer is the part that was asked for.
fn starts_at(headers: &http::HeaderMap, offset: u64) -> bool {
    let range = headers.get(CONTENT_RANGE).and_then(|value| value.to_str().ok());
    let start = range.and_then(|range| range.strip_prefix("bytes ")?.split('-').next()?.trim().parse().ok());
    start == Some(offset)
}
