//! The image service interface and its types.

use std::path::PathBuf;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::ImageRef;
use crate::Result;

/// Lists, pulls and removes images (CRI `ImageService`).
///
/// Before it creates a container, the kubelet asks for the image's `status`, and calls `pull` if the image is
/// absent or the pull policy is `Always`. When the disk fills, it removes unused images that are not
/// [pinned](ImageStatus::pinned). Calls are concurrent, and a dropped `pull` leaves no partial image listed.
/// `kube_node::testing::image_suite` tests an implementation.
///
/// # Example
/// A fixed set of images, for a device without a registry. [`Runtime::images`](crate::Runtime::images) would
/// return it.
///
/// ```
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use kube_node::seam::*;
///
/// struct Preloaded(Vec<ImageStatus>);
///
/// #[async_trait]
/// impl ImageService for Preloaded {
///     async fn list(&self) -> Result<Vec<ImageStatus>> {
///         Ok(self.0.clone())
///     }
///
///     async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
///         let name = image.to_owned();
///         Ok(self.0.iter().find(|status| status.id == name || status.repo_tags.contains(&name)).cloned())
///     }
///
///     async fn pull(&self, image: &str, _: Option<&RegistryAuth>) -> Result<ImageRef> {
///         match self.status(image).await? {
///             Some(status) => Ok(status.id),
///             None => Err(Error::Failed(format!("{image} is not preloaded"))),
///         }
///     }
///
///     async fn remove(&self, _: &str) -> Result<()> {
///         Err(Error::Unsupported("removing a preloaded image"))
///     }
///
///     async fn usage(&self) -> Result<ImageUsage> {
///         let used_bytes = self.0.iter().map(|status| status.size).sum();
///         Ok(ImageUsage { images: FsUsage { used_bytes, inodes_used: 0 }, ..Default::default() })
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let repo_tags = vec!["example.com/app:1".into()];
/// let app = ImageStatus { id: "sha256:4f2a".into(), repo_tags, pinned: true, ..Default::default() };
/// let images = Preloaded(vec![app]);
/// assert_eq!(images.pull("example.com/app:1", None).await?, "sha256:4f2a");
/// assert!(images.pull("example.com/app:2", None).await.is_err());
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait ImageService: Send + Sync {
    /// Lists all images that are fully present on the node.
    async fn list(&self) -> Result<Vec<ImageStatus>>;

    /// Returns the status of `image` (a name with optional tag or digest, or an ID), or `None` if it is not
    /// present. As usual, a name without a registry means `docker.io/library/…`, and a name without a tag
    /// means `:latest`.
    async fn status(&self, image: &str) -> Result<Option<ImageStatus>>;

    /// Pulls `image` and returns the reference for [`ContainerConfig::image`](super::ContainerConfig::image).
    /// Concurrent pulls of the same image may be coalesced. An image that is already present is resolved
    /// again in its registry. Fails with `Failed` (containing the registry's error) or `Unavailable` (no
    /// response).
    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef>;

    /// Removes the image and all its names. Containers created from the image keep running. Idempotent.
    async fn remove(&self, image: &str) -> Result<()>;

    /// Returns the disk usage of all images, and the file systems to watch for disk pressure. Called every few
    /// seconds, so it must be cheap.
    async fn usage(&self) -> Result<ImageUsage>;

    /// Frees data that no image or container needs, such as the layers of a failed pull. Called when disk
    /// space is low. The default does nothing.
    async fn prune(&self) -> Result<()> {
        Ok(())
    }
}

/// The status of an image on the node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ImageStatus {
    /// The digest of the image configuration, `sha256:…`.
    pub id: ImageRef,
    /// The image's references by tag.
    pub repo_tags: Vec<String>,
    /// The image's references by digest.
    pub repo_digests: Vec<String>,
    /// The size on disk, in bytes.
    pub size: u64,
    /// The user from the image configuration, such as `0`, `1000:1000` or a user name; empty means root.
    pub user: String,
    /// Whether the image is exempt from garbage collection.
    pub pinned: bool,
}

impl ImageStatus {
    /// Returns the image's UID if its user is numeric; an unset user is 0.
    pub fn uid(&self) -> Option<i64> {
        match self.user.split(':').next() {
            None | Some("") => Some(0),
            Some(user) => user.parse().ok(),
        }
    }
}

/// Credentials for a registry, from an image pull secret.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct RegistryAuth {
    /// The user name for the registry.
    pub username: String,
    /// The password or token for the registry.
    pub password: String,
    /// An OAuth2 identity token, used instead of the user name and password.
    pub identity_token: String,
    /// A bearer token for the registry, used instead of all other credentials.
    pub registry_token: String,
}

impl std::fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryAuth").field("username", &self.username).finish_non_exhaustive()
    }
}

/// The disk usage of a runtime's images, and the file systems that the runtime writes to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImageUsage {
    /// The space that all images take.
    pub images: FsUsage,
    /// A directory on the file system that holds the images (`imagefs`). `None` means the file system of the
    /// kubelet's root directory.
    pub image_fs: Option<PathBuf>,
    /// A directory on the file system that holds writable layers (`containerfs`), if they are not kept with the
    /// images.
    pub container_fs: Option<PathBuf>,
}

/// File system usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FsUsage {
    /// The number of bytes used on the file system.
    pub used_bytes: u64,
    /// The number of inodes used on the file system.
    pub inodes_used: u64,
}
