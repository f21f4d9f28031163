//! Caches the pods and the last error of each static pod manifest. Does no I/O.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    sync::Arc,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::{
    StaticPods, pod,
    reader::{ManifestContents, has_manifest_extension},
};
use crate::{agent::mirrors::name_of, config::PodValidator, pod::mirror};

/// The cached state of one manifest file.
#[derive(Debug, Default)]
struct CachedManifest {
    /// The pods from the last version of the file that was valid.
    pods: Vec<Arc<Pod>>,
    /// Whether any version of the file was valid since the kubelet started.
    was_valid: bool,
    /// The file's current error, if any.
    error: Option<String>,
}

/// The cached state of all static pod manifests, by path.
#[derive(Debug, Default)]
pub(in crate::agent) struct ManifestCache(BTreeMap<PathBuf, CachedManifest>);

impl ManifestCache {
    /// Updates the cache from the current manifest contents, and returns the errors that are new.
    pub(super) fn update(
        &mut self,
        texts: ManifestContents,
        node: &str,
        now: Timestamp,
        validator: Option<PodValidator>,
    ) -> Vec<String> {
        self.0.retain(|path, _| texts.contains_key(path));
        let mut new_errors = Vec::new();
        let mut names = BTreeMap::new();
        for (path, text) in texts {
            let display_path = path.display().to_string();
            let file = self.0.entry(path).or_default();
            let read = match text {
                // An empty file may not have been written yet, so keep its previous pods.
                Ok(text) if text.trim().is_empty() => Ok(None),
                text => text
                    .and_then(|text| validated(pod::read(&text, &display_path, node)?, validator))
                    .map(Some),
            };
            let mut problem = read.as_ref().err().cloned();
            if let Ok(Some(pods)) = read {
                file.was_valid = true;
                file.pods = pods.into_iter().map(|pod| reuse_or_mark_seen(pod, &file.pods, now)).collect();
            }
            for name in file.pods.iter().map(|pod| name_of(pod)) {
                match names.entry(name) {
                    Entry::Vacant(slot) => drop(slot.insert(display_path.clone())),
                    Entry::Occupied(first) => {
                        let (namespace, name) = first.key();
                        let first = first.get();
                        problem.get_or_insert(format!("{first} already defines pod {namespace}/{name}"));
                    }
                }
            }
            if problem != file.error {
                new_errors.extend(problem.iter().map(|problem| format!("{display_path}: {problem}")));
            }
            file.error = problem;
        }
        new_errors
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Returns whether the pods of every manifest are known. A stray file such as a README does not count.
    pub(super) fn is_complete(&self) -> bool {
        self.0.iter().all(|(path, file)| file.was_valid || !has_manifest_extension(path))
    }

    /// Returns the pods of all manifests. If two pods have the same name, the first by path wins.
    pub(super) fn pods(&self) -> StaticPods {
        let mut all = StaticPods::new();
        for pod in self.0.values().flat_map(|file| &file.pods) {
            all.entry(name_of(pod)).or_insert_with(|| Arc::clone(pod));
        }
        all
    }
}

fn validated(pods: Vec<Pod>, validator: Option<PodValidator>) -> Result<Vec<Pod>, String> {
    validator.map_or(Ok(()), |validate| pods.iter().try_for_each(validate))?;
    Ok(pods)
}

/// Returns the cached pod with the same UID, or annotates a new pod with the time it was first seen.
fn reuse_or_mark_seen(mut pod: Pod, cached: &[Arc<Pod>], now: Timestamp) -> Arc<Pod> {
    if let Some(same) = cached.iter().find(|cached| cached.metadata.uid == pod.metadata.uid) {
        return Arc::clone(same);
    }
    pod.metadata
        .annotations
        .get_or_insert_default()
        .insert(mirror::SEEN_ANNOTATION.to_owned(), now.to_string());
    Arc::new(pod)
}
