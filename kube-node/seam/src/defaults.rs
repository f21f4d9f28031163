//! Helpers for the default methods of [`Runtime`](crate::Runtime).

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::io::AsyncReadExt;

use crate::{
    Error, ExecOutput, ExecSession, FsUsage, ImageRef, ImageService, ImageStatus, OutputStream, RegistryAuth,
    Result, RuntimeEvent, RuntimeEventKind,
};

/// The relist period of upstream's PLEG.
const RELIST_PERIOD: Duration = Duration::from_secs(1);

pub(crate) fn relist_events() -> BoxStream<'static, RuntimeEvent> {
    let lagged = |()| async {
        tokio::time::sleep(RELIST_PERIOD).await;
        RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged }
    };
    stream::repeat(()).then(lagged).boxed()
}

pub(crate) async fn collect_output(session: ExecSession) -> Result<ExecOutput> {
    let (stdout, stderr, exit_code) =
        tokio::try_join!(read_truncated(session.stdout), read_truncated(session.stderr), session.exit)?;
    Ok(ExecOutput { stdout, stderr, exit_code })
}

/// Reads a stream up to the exec output limit. The rest is drained, so that the process does not block on a
/// full pipe.
async fn read_truncated(stream: Option<OutputStream>) -> Result<Vec<u8>> {
    let (Some(mut stream), mut buffer) = (stream, Vec::new()) else { return Ok(Vec::new()) };
    let read = async {
        (&mut stream).take(ExecOutput::LIMIT as u64).read_to_end(&mut buffer).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    read.await.map_err(Error::io("read the output of exec"))?;
    Ok(buffer)
}

/// The default image service, which reports every image as present.
pub(crate) struct NoopImageService;

#[async_trait]
impl ImageService for NoopImageService {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        Ok(Vec::new())
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        Ok(Some(ImageStatus { id: image.to_owned(), pinned: true, ..ImageStatus::default() }))
    }

    async fn pull(&self, image: &str, _: Option<&RegistryAuth>) -> Result<ImageRef> {
        Ok(image.to_owned())
    }

    async fn remove(&self, _: &str) -> Result<()> {
        Ok(())
    }

    async fn usage(&self) -> Result<FsUsage> {
        Ok(FsUsage::default())
    }
}
