//! Which credentials each image on the node was pulled with. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kube_node_seam::image_name::{normalize, repository};
use serde::{Deserialize, Serialize};

use crate::seam::ImageStatus;

/// Fingerprints kept per image. A pod whose fingerprint was dropped pulls again.
const MAX_FINGERPRINTS: usize = 200;
/// The intent that covers every repository.
const ANY: &str = "*";

/// Identifies a password, a Secret or a ServiceAccount without revealing a credential.
pub(crate) type Fingerprint = String;

/// How an image came onto the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// It was there before the kubelet pulled it.
    pub(crate) preloaded: bool,
    /// It was pulled anonymously, or with the node's own credentials.
    pub(crate) public: bool,
    /// The pod credentials that it was pulled with, oldest first.
    pub(crate) fingerprints: VecDeque<Fingerprint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Records {
    /// By image ID.
    images: BTreeMap<String, Record>,
    /// Repositories with a pull by pod credentials whose result may not be recorded yet. An image of theirs without a record is not preloaded.
    pub(super) intents: BTreeSet<String>,
}

impl Records {
    /// Stands in for records that cannot be read: any image may be private.
    pub(super) fn lost() -> Self {
        Self { intents: [ANY.to_owned()].into(), ..Self::default() }
    }

    pub(super) fn get(&self, image: &ImageStatus) -> Record {
        let unrecorded = || Record { preloaded: !self.may_be_pulled(image), ..Record::default() };
        self.images.get(&image.id).cloned().unwrap_or_else(unrecorded)
    }

    fn may_be_pulled(&self, image: &ImageStatus) -> bool {
        let mut names = image.repo_tags.iter().chain(&image.repo_digests).peekable();
        // containerd lists an image a moment before its names.
        let matches = match names.peek() {
            None => !self.intents.is_empty(),
            Some(_) => names.any(|name| self.intents.contains(repository(&normalize(name)))),
        };
        !image.pinned && (matches || self.intents.contains(ANY))
    }

    /// Keeps a record for exactly these images, so that a later change of the intents does not reclassify them.
    pub(super) fn sync(&mut self, images: &[ImageStatus]) {
        self.images = images.iter().map(|image| (image.id.clone(), self.get(image))).collect();
        self.intents.remove(ANY);
    }

    /// Records a successful pull; one without fingerprints used no pod's credentials.
    pub(super) fn pulled(&mut self, id: &str, fingerprints: &[Fingerprint]) {
        let record = self.images.entry(id.to_owned()).or_default();
        record.public |= fingerprints.is_empty();
        for fingerprint in fingerprints {
            if !record.fingerprints.contains(fingerprint) {
                record.fingerprints.push_back(fingerprint.clone());
            }
        }
        record.fingerprints.drain(..record.fingerprints.len().saturating_sub(MAX_FINGERPRINTS));
    }
}
