//! Implements `ImageService` over CRI.

use std::path::PathBuf;

use async_trait::async_trait;
use cri_client::v1;

use super::error::{ignore_not_found, object_error, rpc_error};
use super::{CriRuntime, stats};
use crate::seam::{ImageRef, ImageService, ImageStatus, ImageUsage, RegistryAuth};
use crate::{Error, Result};

fn image_spec(image: &str) -> Option<v1::ImageSpec> {
    Some(v1::ImageSpec { image: image.to_owned(), ..Default::default() })
}

#[async_trait]
impl ImageService for CriRuntime {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        let response =
            self.client().list_images(v1::ListImagesRequest::default()).await.map_err(rpc_error)?;
        Ok(response.images.into_iter().map(stats::image).collect())
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        let request = v1::ImageStatusRequest { image: image_spec(image), verbose: false };
        match self.client().image_status(request).await {
            Ok(response) => Ok(response.image.map(stats::image)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(object_error("image", image)(error)),
        }
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        let request = v1::PullImageRequest {
            image: image_spec(image),
            auth: auth.map(stats::auth),
            sandbox_config: None,
        };
        match self.client().pull_image(request).await {
            Ok(response) => Ok(response.image_ref),
            // An image that the registry does not have is a failed pull. The registry's message is passed on
            // to the user.
            Err(cri_client::Error::NotFound { message, .. }) => Err(Error::Failed(message)),
            Err(error) => Err(object_error("image", image)(error)),
        }
    }

    async fn remove(&self, image: &str) -> Result<()> {
        let request = v1::RemoveImageRequest { image: image_spec(image) };
        ignore_not_found(self.client().remove_image(request).await, "image", image)
    }

    async fn usage(&self) -> Result<ImageUsage> {
        let response = self.client().image_fs_info(v1::ImageFsInfoRequest {}).await.map_err(rpc_error)?;
        let images = stats::usage(&response.image_filesystems);
        let image_fs = mountpoint(response.image_filesystems);
        let container_fs =
            mountpoint(response.container_filesystems).filter(|path| Some(path) != image_fs.as_ref());
        Ok(ImageUsage { images, image_fs, container_fs })
    }
}

fn mountpoint(filesystems: Vec<v1::FilesystemUsage>) -> Option<PathBuf> {
    filesystems.into_iter().find_map(|fs| fs.fs_id).map(|id| id.mountpoint.into())
}
