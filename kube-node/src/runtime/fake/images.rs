//! The fake runtime's image service. Every image can be pulled unless a script sets a pull error.

use std::sync::Arc;

use async_trait::async_trait;
use kube_node_seam::image_name::{normalize, repository};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::state::FakeRuntimeState;
use crate::seam::{FsUsage, ImageRef, ImageService, ImageStatus, ImageUsage, RegistryAuth};
use crate::{Error, Result};

pub(super) struct FakeImageService {
    pub(super) state: Arc<Mutex<FakeRuntimeState>>,
}

fn digest_of(image: &str) -> String {
    let hash = Sha256::digest(image.as_bytes());
    let hex = hex::encode(hash);
    format!("sha256:{hex}")
}

#[async_trait]
impl ImageService for FakeImageService {
    async fn list(&self) -> Result<Vec<ImageStatus>> {
        Ok(self.state.lock().images.values().cloned().collect())
    }

    async fn status(&self, image: &str) -> Result<Option<ImageStatus>> {
        let state = self.state.lock();
        let name = normalize(image);
        if let Some(status) = state.images.get(&name) {
            return Ok(Some(status.clone()));
        }
        Ok(state
            .images
            .values()
            .find(|status| status.id == image || status.repo_digests.contains(&name))
            .cloned())
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<ImageRef> {
        let name = normalize(image);
        let mut state = self.state.lock();
        if let Some(text) = state.scripts.pull_error(image) {
            return Err(Error::Failed(text));
        }

        let repository = repository(&name);
        if let Some(accepted) = state.logins.get(repository)
            && auth.is_none_or(|auth| !accepted.contains(auth))
        {
            return Err(Error::Failed(format!("pull access denied for {repository}")));
        }

        // A pull by digest must find the image that was pulled by tag, although the two names hash differently.
        if let Some(present) = state.images.values().find(|status| status.repo_digests.contains(&name)) {
            return Ok(present.id.clone());
        }

        let id = digest_of(&name);
        let status = ImageStatus {
            id: id.clone(),
            repo_digests: vec![format!("{repository}@{id}")],
            repo_tags: vec![name.clone()],
            size: 1,
            // The real user is unknown, and root would fail `runAsNonRoot`.
            user: "65532".to_owned(),
            ..ImageStatus::default()
        };
        state.images.insert(name, status);
        Ok(id)
    }

    async fn remove(&self, image: &str) -> Result<()> {
        let name = normalize(image);
        self.state.lock().images.retain(|key, status| *key != name && status.id != image);
        Ok(())
    }

    async fn usage(&self) -> Result<ImageUsage> {
        let count = self.state.lock().images.len() as u64;
        Ok(ImageUsage { images: FsUsage { used_bytes: count, inodes_used: count }, ..ImageUsage::default() })
    }
}
