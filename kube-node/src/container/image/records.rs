//! Tracks the credentials with which each image on the node was pulled. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kube_node_seam::image_name::{normalize, repository};
use serde::{Deserialize, Serialize};

use crate::seam::ImageStatus;

/// The maximum number of credential fingerprints per image. A pod whose fingerprint was dropped pulls the
/// image again.
const MAX_FINGERPRINTS: usize = 200;
/// A wildcard pull intent that covers every repository.
const ANY_REPOSITORY: &str = "*";

/// Identifies a password, a Secret or a ServiceAccount without revealing the credential.
pub(crate) type CredentialFingerprint = String;

/// Records how an image came onto the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PullRecord {
    /// Whether the image was present before the kubelet pulled it.
    pub(crate) preloaded: bool,
    /// Whether the image was pulled anonymously or with the node's own credentials.
    pub(crate) public: bool,
    /// The fingerprints of the pod credentials that the image was pulled with, oldest first.
    pub(crate) fingerprints: VecDeque<CredentialFingerprint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PullRecords {
    /// The pull records by image ID.
    images: BTreeMap<String, PullRecord>,
    /// Repositories with a pull by pod credentials whose result may not be recorded yet. An unrecorded image
    /// from such a repository does not count as preloaded.
    pub(super) intents: BTreeSet<String>,
}

impl PullRecords {
    /// Returns a replacement for unreadable records, which treats every existing image as possibly private.
    pub(super) fn lost() -> Self {
        Self { intents: [ANY_REPOSITORY.to_owned()].into(), ..Self::default() }
    }

    pub(super) fn get(&self, image: &ImageStatus) -> PullRecord {
        match self.images.get(&image.id) {
            Some(record) => record.clone(),
            None => PullRecord { preloaded: !self.may_be_pulled(image), ..PullRecord::default() },
        }
    }

    /// Returns whether an image without a record may be the result of a pull with a pod's credentials.
    fn may_be_pulled(&self, image: &ImageStatus) -> bool {
        if image.pinned {
            return false;
        }
        if self.intents.contains(ANY_REPOSITORY) {
            return true;
        }

        // An image without names may come from any pull in progress, since containerd briefly lists a new
        // image without its names.
        if image.repo_tags.is_empty() && image.repo_digests.is_empty() {
            return !self.intents.is_empty();
        }

        let mut names = image.repo_tags.iter().chain(&image.repo_digests);
        names.any(|name| self.intents.contains(repository(&normalize(name))))
    }

    /// Keeps pull records for exactly these images, so that later changes to the pull intents do not change
    /// whether an image counts as preloaded.
    pub(super) fn sync(&mut self, images: &[ImageStatus]) {
        self.images = images.iter().map(|image| (image.id.clone(), self.get(image))).collect();
        self.intents.remove(ANY_REPOSITORY);
    }

    /// Records a successful pull. Empty `fingerprints` mean that no pod credentials were used.
    pub(super) fn record_pulled(&mut self, id: &str, fingerprints: &[CredentialFingerprint]) {
        let record = self.images.entry(id.to_owned()).or_default();
        record.public |= fingerprints.is_empty();
        for fingerprint in fingerprints {
            if !record.fingerprints.contains(fingerprint) {
                record.fingerprints.push_back(fingerprint.clone());
            }
        }
        record.fingerprints.retain_back(MAX_FINGERPRINTS);
    }
}
