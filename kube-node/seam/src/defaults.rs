//! What the provided methods of [`Runtime`](crate::Runtime) are made of.

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::io::AsyncReadExt;

use crate::{
    Error, ExecOutput, ExecSession, FsUsage, ImageRef, ImageService, ImageStatus, OutputStream, RegistryAuth,
    Result, RuntimeEvent, RuntimeEventKind,
};

/// The relist period of upstream's PLEG.
const RELIST: Duration = Duration::from_secs(1);

pub(crate) fn relists() -> BoxStream<'static, RuntimeEvent> {
    let lagged = |()| async {
        tokio::time::sleep(RELIST).await;
        RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged }
    };
    stream::repeat(()).then(lagged).boxed()
}

pub(crate) async fn output(session: ExecSession) -> Result<ExecOutput> {
    let (stdout, stderr, exit_code) =
        tokio::try_join!(head(session.stdout), head(session.stderr), session.exit)?;
    Ok(ExecOutput { stdout, stderr, exit_code })
}

/// The beginning of a stream. The rest is read too, or the process would block on a full pipe.
async fn head(stream: Option<OutputStream>) -> Result<Vec<u8>> {
    let (Some(mut stream), mut kept) = (stream, Vec::new()) else { return Ok(Vec::new()) };
    let read = async {
        (&mut stream).take(ExecOutput::LIMIT as u64).read_to_end(&mut kept).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    read.await.map_err(Error::io("read the output of exec"))?;
    Ok(kept)
}

/// The images of a runtime that has none to manage.
pub(crate) struct AllPresent;

#[async_trait]
impl ImageService for AllPresent {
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
