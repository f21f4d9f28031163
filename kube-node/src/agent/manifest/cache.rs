//! Caches the pods and the last error of each static pod manifest. Does no I/O.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    sync::Arc,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::{
    StaticPods,
    error::{ManifestError, ReadError},
    pod,
    reader::{ManifestContents, has_manifest_extension},
};
use crate::{agent::namespaced_name::NamespacedName, config::PodValidator, pod::mirror};

/// The cached state of all static pod manifests, by path.
#[derive(Debug, Default)]
pub(in crate::agent) struct ManifestCache(BTreeMap<PathBuf, CachedManifest>);

/// The cached state of one manifest file.
#[derive(Debug, Default)]
struct CachedManifest {
    /// The pods from the last version of the file that was valid.
    pods: Vec<Arc<Pod>>,
    /// Whether any version of the file was valid since the kubelet started.
    was_valid: bool,
    /// The message of the event for the file's current error, if it has one.
    reported: Option<String>,
}

impl ManifestCache {
    /// Updates the cache from the current manifest contents. Returns the event message for each error that is new.
    pub(super) fn update(
        &mut self,
        texts: ManifestContents,
        node: &str,
        now: Timestamp,
        validator: Option<PodValidator>,
    ) -> Vec<String> {
        self.0.retain(|path, _| texts.contains_key(path));

        let mut messages = Vec::new();
        let mut defined_by = BTreeMap::new();
        for (path, text) in texts {
            let display_path = path.display().to_string();
            let manifest = self.0.entry(path).or_default();

            // An invalid file keeps its previous pods, so their names stay taken too.
            let loaded = manifest.load(text, &display_path, node, now, validator);
            let unique = register_names(&manifest.pods, &display_path, &mut defined_by);

            // The manifests are read again periodically, but each error gets only one event.
            let message = loaded.and(unique).err().map(|error| format!("{display_path}: {error}"));
            if message != manifest.reported
                && let Some(message) = &message
            {
                messages.push(message.clone());
            }
            manifest.reported = message;
        }
        messages
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Returns whether the pods of every manifest are known. A stray file such as a README does not count.
    pub(super) fn is_complete(&self) -> bool {
        self.0.iter().all(|(path, manifest)| manifest.was_valid || !has_manifest_extension(path))
    }

    /// Returns the pods of all manifests. If two pods have the same name, the first by path wins.
    pub(super) fn pods(&self) -> StaticPods {
        let mut all = StaticPods::new();
        for pod in self.0.values().flat_map(|manifest| &manifest.pods) {
            all.entry(NamespacedName::of(pod)).or_insert_with(|| Arc::clone(pod));
        }
        all
    }
}

impl CachedManifest {
    /// Replaces the pods by those in `text`, if all of them are valid.
    fn load(
        &mut self,
        text: Result<String, ReadError>,
        path: &str,
        node: &str,
        now: Timestamp,
        validator: Option<PodValidator>,
    ) -> Result<(), ManifestError> {
        // An empty file may not have been written yet, so keep its previous pods.
        let text = text?;
        if text.trim().is_empty() {
            return Ok(());
        }

        let pods = pod::read(&text, path, node)?;
        if let Some(validate) = validator {
            for pod in &pods {
                validate(pod).map_err(|message| ManifestError::Rejected { message })?;
            }
        }

        self.pods = pods.into_iter().map(|pod| reuse_or_mark_seen(pod, &self.pods, now)).collect();
        self.was_valid = true;
        Ok(())
    }
}

/// Records in `defined_by` that the manifest at `path` defines these pods. Returns an error for the first name
/// that is taken already, but still records the others.
fn register_names(
    pods: &[Arc<Pod>],
    path: &str,
    defined_by: &mut BTreeMap<NamespacedName, String>,
) -> Result<(), ManifestError> {
    let mut result = Ok(());
    for pod in pods {
        match defined_by.entry(NamespacedName::of(pod)) {
            Entry::Vacant(entry) => {
                entry.insert(path.to_owned());
            }
            Entry::Occupied(entry) if result.is_ok() => {
                result =
                    Err(ManifestError::Duplicate { first: entry.get().clone(), name: entry.key().clone() });
            }
            Entry::Occupied(_) => {}
        }
    }
    result
}

/// Returns the cached pod with the same UID, or annotates a new pod with the time it was first seen.
fn reuse_or_mark_seen(mut pod: Pod, cached: &[Arc<Pod>], now: Timestamp) -> Arc<Pod> {
    if let Some(same) = cached.iter().find(|cached| cached.metadata.uid == pod.metadata.uid) {
        return Arc::clone(same);
    }

    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(mirror::SEEN_ANNOTATION.to_owned(), now.to_string());
    Arc::new(pod)
}
