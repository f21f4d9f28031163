//! The placeholder image of in-process containers.

use std::sync::Arc;

use async_trait::async_trait;
use kube_node::Result;
use kube_node::seam::{ImageRef, ImageService, ImageStatus, ImageUsage, RegistryAuth};

/// The name of the placeholder image that stands for the running process. No container can be started from it.
pub(super) const NAME: &str = "localhost/this-process";

/// Wraps a runtime's image service so that it also reports the placeholder image as present.
pub(super) struct PlaceholderImageService(pub(super) Arc<dyn ImageService>);

#[async_trait]
impl ImageService for PlaceholderImageService {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        self.0.list().await
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        if image != NAME {
            return self.0.status(image).await;
        }
        let id = format!("{NAME}:{}", env!("CARGO_PKG_VERSION"));
        Ok(Some(ImageStatus { id, pinned: true, ..ImageStatus::default() }))
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        self.0.pull(image, auth).await
    }

    async fn remove(&self, image: &str) -> Result<()> {
        self.0.remove(image).await
    }

    async fn usage(&self) -> Result<ImageUsage> {
        self.0.usage().await
    }

    async fn prune(&self) -> Result<()> {
        self.0.prune().await
    }
}
