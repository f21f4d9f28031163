//! What is known of each file. Pure.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::PathBuf,
    sync::Arc,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::{Statics, pod, texts::Texts};
use crate::{PodValidator, agent::mirrors::name_of, pod::mirror};

/// A file.
#[derive(Debug, Default)]
struct File {
    /// Its pods, as they were when it could last be read.
    pods: Vec<Arc<Pod>>,
    /// What is wrong with it now.
    trouble: Option<String>,
}

/// All files by their path.
#[derive(Debug, Default)]
pub(in crate::agent) struct Known(BTreeMap<PathBuf, File>);

impl Known {
    /// These are the files now. Answers what is newly wrong with them.
    pub(super) fn take(
        &mut self,
        texts: Texts,
        node: &str,
        now: Timestamp,
        validator: Option<PodValidator>,
    ) -> Vec<String> {
        self.0.retain(|path, _| texts.contains_key(path));
        let (mut news, mut names) = (Vec::new(), BTreeMap::new());
        for (path, text) in texts {
            let shown = path.display().to_string();
            let file = self.0.entry(path).or_default();
            let read = match text {
                // Nobody has written it yet.
                Ok(text) if text.trim().is_empty() => Ok(None),
                text => text.and_then(|text| validated(pod::read(&text, &shown, node)?, validator)).map(Some),
            };
            let mut trouble = read.as_ref().err().cloned();
            if let Ok(Some(pods)) = read {
                file.pods = pods.into_iter().map(|pod| remembered(pod, &file.pods, now)).collect();
            }
            for name in file.pods.iter().map(|pod| name_of(pod)) {
                match names.entry(name) {
                    Entry::Vacant(place) => drop(place.insert(shown.clone())),
                    Entry::Occupied(first) => {
                        let ((namespace, name), first) = (first.key(), first.get());
                        trouble.get_or_insert(format!("{first} already defines pod {namespace}/{name}"));
                    }
                }
            }
            if trouble != file.trouble {
                news.extend(trouble.iter().map(|trouble| format!("{shown}: {trouble}")));
            }
            file.trouble = trouble;
        }
        news
    }

    /// The pods of all files; of two with one name the first counts.
    pub(super) fn pods(&self) -> Statics {
        let mut all = Statics::new();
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

/// The pod as it is known already, or as one that is seen for the first time.
fn remembered(mut pod: Pod, known: &[Arc<Pod>], now: Timestamp) -> Arc<Pod> {
    if let Some(same) = known.iter().find(|known| known.metadata.uid == pod.metadata.uid) {
        return Arc::clone(same);
    }
    pod.metadata.annotations.get_or_insert_default().insert(mirror::SEEN.to_owned(), now.to_string());
    Arc::new(pod)
}
