//! Decides whether a pod may use an image that is already present without pulling it. See [`VerificationPolicy`].

use std::collections::BTreeMap;

use kube_node_seam::image_name::normalize;

use super::credential;
use crate::{
    config::image_verification::VerificationPolicy,
    pod::{names, spec::pod_ref},
    seam::{ContainerFilter, ImageStatus},
    worker::operations::PodSnapshot,
};

/// Returns whether the pod may use a present image without a pull. `name` is the result of [`registry_name`].
pub(super) async fn is_allowed(snapshot: &PodSnapshot, name: &str, image: &ImageStatus) -> bool {
    let policy = &snapshot.context.config.image_verification;
    if *policy == VerificationPolicy::NeverVerify {
        return true;
    }
    let record = snapshot.context.pulls.record_of(image).await;
    if record.public
        || (record.preloaded && policy.exempts_preloaded(&normalize(name)))
        || has_container_from_image(snapshot, image).await
    {
        return true;
    }
    if record.fingerprints.is_empty() {
        return false;
    }
    let credentials = credential::for_image(snapshot, name).await.found;
    credentials
        .iter()
        .flat_map(|found| &found.fingerprints)
        .any(|fingerprint| record.fingerprints.contains(fingerprint))
}

/// Returns the name under which a registry knows an image. This is the pod's `reference`, unless that is an
/// image ID, which names no registry.
pub(super) fn registry_name<'a>(reference: &'a str, image: &'a ImageStatus) -> &'a str {
    let digits = |id: &'a str| id.trim_start_matches("sha256:");
    let mut names = image.repo_digests.iter().chain(&image.repo_tags);
    let is_id =
        digits(&image.id).starts_with(digits(reference)) && !image.repo_tags.contains(&normalize(reference));
    names.next().filter(|_| is_id).map_or(reference, String::as_str)
}

/// Returns whether the pod already has a container from this image. Its restarts then need neither the API
/// server nor the registry.
async fn has_container_from_image(snapshot: &PodSnapshot, image: &ImageStatus) -> bool {
    let labels = BTreeMap::from([(names::POD_UID.to_owned(), pod_ref(&snapshot.pod).uid)]);
    let pod_containers =
        snapshot.context.runtime.containers(&ContainerFilter { labels, ..ContainerFilter::default() }).await;
    pod_containers
        .iter()
        .flatten()
        .any(|c| c.image_ref == image.id || image.repo_digests.contains(&c.image_ref))
}
