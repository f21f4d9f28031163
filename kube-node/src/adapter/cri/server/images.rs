//! Handlers for the CRI image service RPCs.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cri_client::v1;

use super::report::{uint64_value, unix_nanos};
use super::{CriService, parse};
use crate::seam::{FsUsage, ImageStatus, RegistryAuth};
use crate::{Error, Result};

impl CriService {
    pub(super) async fn list_images(&self, request: v1::ListImagesRequest) -> Result<v1::ListImagesResponse> {
        let name = request.filter.and_then(|filter| filter.image).unwrap_or_default().image;
        let images = if name.is_empty() {
            self.runtime.images().list().await?
        } else {
            self.runtime.images().status(&name).await?.into_iter().collect()
        };
        Ok(v1::ListImagesResponse { images: images.into_iter().map(image).collect() })
    }

    pub(super) async fn image_status(
        &self,
        request: v1::ImageStatusRequest,
    ) -> Result<v1::ImageStatusResponse> {
        let name = parse::image(request.image)?.reference;
        let found = self.runtime.images().status(&name).await?;
        Ok(v1::ImageStatusResponse { image: found.map(image), ..Default::default() })
    }

    pub(super) async fn pull_image(&self, request: v1::PullImageRequest) -> Result<v1::PullImageResponse> {
        let name = parse::image(request.image)?.reference;
        let credentials = auth(request.auth.unwrap_or_default())?;

        match self.runtime.images().pull(&name, credentials.as_ref()).await {
            Ok(image_ref) => Ok(v1::PullImageResponse { image_ref }),
            // Report an unavailable registry as a failed pull, since the gRPC status `Unavailable` would tell
            // the client that the runtime itself is down.
            Err(error @ Error::Unavailable { .. }) => Err(Error::Failed(error.to_string())),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn remove_image(
        &self,
        request: v1::RemoveImageRequest,
    ) -> Result<v1::RemoveImageResponse> {
        let name = parse::image(request.image)?.reference;
        self.runtime.images().remove(&name).await?;
        Ok(v1::RemoveImageResponse {})
    }

    pub(super) async fn image_fs_info(&self, _: v1::ImageFsInfoRequest) -> Result<v1::ImageFsInfoResponse> {
        let FsUsage { used_bytes, inodes_used } = self.runtime.images().usage().await?.images;
        let image_filesystems = vec![self.filesystem(used_bytes, inodes_used)];
        Ok(v1::ImageFsInfoResponse { container_filesystems: image_filesystems.clone(), image_filesystems })
    }

    pub(super) fn filesystem(&self, bytes: u64, inodes: u64) -> v1::FilesystemUsage {
        v1::FilesystemUsage {
            timestamp: unix_nanos(self.clock.now()),
            fs_id: Some(v1::FilesystemIdentifier {
                mountpoint: self.image_dir.to_string_lossy().into_owned(),
            }),
            used_bytes: uint64_value(bytes),
            inodes_used: uint64_value(inodes),
        }
    }
}

fn image(from: ImageStatus) -> v1::Image {
    let user = from.user.split(':').next().unwrap_or_default();
    let uid = user.parse().ok().map(|value| v1::Int64Value { value });
    v1::Image {
        username: if uid.is_some() { String::new() } else { user.to_owned() },
        uid,
        id: from.id,
        repo_tags: from.repo_tags,
        repo_digests: from.repo_digests,
        // The kubelet treats an image of size 0 as an invalid response.
        size: from.size.max(1),
        spec: None,
        pinned: from.pinned,
    }
}

/// Converts registry credentials from CRI. Returns `None` if no field is set.
fn auth(from: v1::AuthConfig) -> Result<Option<RegistryAuth>> {
    let v1::AuthConfig { mut username, mut password, auth, identity_token, registry_token, .. } = from;
    if username.is_empty() && !auth.is_empty() {
        let decoded = BASE64_STANDARD.decode(auth).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let Some((user, secret)) = decoded.as_deref().and_then(|text| text.split_once(':')) else {
            return Err(Error::Invalid("auth is not USERNAME:PASSWORD in base64".into()));
        };
        username = user.to_owned();
        password = secret.to_owned();
    }

    let auth = RegistryAuth { username, password, identity_token, registry_token };
    Ok((auth != RegistryAuth::default()).then_some(auth))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_user_maps_to_uid_or_username() {
        for (user, uid, name) in [("", None, ""), ("7:8", Some(7), ""), ("www:users", None, "www")] {
            let image = image(ImageStatus { user: user.into(), ..ImageStatus::default() });
            assert_eq!((image.uid.map(|uid| uid.value), image.username.as_str()), (uid, name));
        }
    }

    #[test]
    fn registry_auth_decodes_base64_credentials() {
        let read = |text: &str| auth(v1::AuthConfig { auth: text.into(), ..Default::default() });
        let found = read(&BASE64_STANDARD.encode("me:a:b")).unwrap().unwrap();
        assert_eq!((found.username.as_str(), found.password.as_str()), ("me", "a:b"));
        assert!(read("").unwrap().is_none() && read("?").is_err());
    }
}
