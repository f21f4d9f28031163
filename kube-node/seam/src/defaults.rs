//! Helpers for the default methods of [`Runtime`](crate::Runtime).

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};

use crate::{
    ImageRef, ImageService, ImageStatus, ImageUsage, RegistryAuth, Result, RuntimeEvent, RuntimeEventKind,
};

/// The relist period of upstream's PLEG.
const RELIST_PERIOD: Duration = Duration::from_secs(1);

pub(crate) fn relist_events() -> BoxStream<'static, RuntimeEvent> {
    let events = stream::repeat(()).then(|()| async {
        tokio::time::sleep(RELIST_PERIOD).await;
        RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged }
    });
    events.boxed()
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

    async fn usage(&self) -> Result<ImageUsage> {
        Ok(ImageUsage::default())
    }
}
