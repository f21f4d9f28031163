//! Decides whether a pod may use an image that is already present without pulling it. See [`VerificationPolicy`].

use kube_node_seam::image_name::normalize;

use super::credential;
use crate::{
    config::image_verification::VerificationPolicy,
    pod::uid::{container_filter, uid_of},
    seam::ImageStatus,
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

    // The pod needs a credential that has pulled the image before. Collecting its credentials takes requests,
    // which are skipped if none could match.
    if record.fingerprints.is_empty() {
        return false;
    }
    let credentials = credential::for_image(snapshot, name).await.found;
    credentials
        .iter()
        .flat_map(|credential| credential.fingerprints())
        .any(|fingerprint| record.fingerprints.contains(fingerprint))
}

/// Returns the name under which a registry knows an image. This is the pod's `reference`, unless that is an
/// image ID, which names no registry.
pub(super) fn registry_name<'a>(reference: &'a str, image: &'a ImageStatus) -> &'a str {
    // An ID may be abbreviated, and a name such as `cafe` may look like one.
    let is_id = hex_digits(&image.id).starts_with(hex_digits(reference))
        && !image.repo_tags.contains(&normalize(reference));
    if !is_id {
        return reference;
    }
    image.repo_digests.first().or(image.repo_tags.first()).map_or(reference, String::as_str)
}

fn hex_digits(id: &str) -> &str {
    id.trim_start_matches("sha256:")
}

/// Returns whether the pod already has a container from this image. Its restarts then need neither the API
/// server nor the registry.
async fn has_container_from_image(snapshot: &PodSnapshot, image: &ImageStatus) -> bool {
    let filter = container_filter(uid_of(&snapshot.pod));
    // If the runtime does not respond, the pod's credentials decide.
    let Ok(containers) = snapshot.context.runtime.containers(&filter).await else { return false };
    containers
        .iter()
        .any(|container| container.image_ref == image.id || image.repo_digests.contains(&container.image_ref))
}
