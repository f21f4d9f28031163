//! Pulls container images according to their pull policy.

mod access;
mod credential;
mod docker_config;
mod keyring;
mod plugins;
mod reference;

use std::{pin::pin, time::Duration};

use kube_node_seam::progress::PullProgressObserver;

use self::credential::PullCredential;
use super::PodSnapshot;
use crate::{
    container::image::ImagePullManager,
    pod::{
        spec::PodContainer,
        start_failure::{ContainerStartError, StartFailureReason},
    },
    seam::{ImageService, ImageStatus},
    state::events::Level,
};

/// The delay before a pull's first progress event. Each later delay doubles, because a pod's events are rate
/// limited.
const FIRST_PROGRESS_DELAY: Duration = Duration::from_secs(3);
const MAX_PROGRESS_DELAY: Duration = Duration::from_secs(600);

/// Ensures that a container's image is present, according to its pull policy. An image that the pod is not
/// authorized to use counts as absent.
pub(super) async fn ensure_image(
    snapshot: &PodSnapshot,
    container: &PodContainer,
) -> Result<ImageStatus, ContainerStartError> {
    let image = container.spec.image.clone().unwrap_or_default();
    let images = snapshot.context.runtime.images();
    let emit = |level, reason, message| {
        snapshot.context.events.pod(&snapshot.pod, Some(container.name()), level, reason, message)
    };
    let policy = container.spec.image_pull_policy.as_deref().unwrap_or_else(|| default_policy(&image));
    let present = images.status(&image).await;
    if !matches!(present, Ok(Some(_)))
        && let Err(cause) = reference::validate(&image)
    {
        let message = format!(
            "Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: {cause}"
        );
        emit(Level::Warning, "InspectFailed", message.clone());
        return Err(ContainerStartError::new(StartFailureReason::InvalidImageName, message));
    }
    let present = present.map_err(|e| {
        let message = format!("Failed to inspect image {image:?}: {e}");
        emit(Level::Warning, "InspectFailed", message.clone());
        ContainerStartError::image(StartFailureReason::ImageInspect, message, &image)
    })?;
    let is_absent = present.is_none();
    let name = present.as_ref().map_or(&*image, |status| access::registry_name(&image, status)).to_owned();
    let usable = match present {
        Some(status)
            if policy != "Always" && Box::pin(access::is_allowed(snapshot, &name, &status)).await =>
        {
            Some(status)
        }
        _ => None,
    };
    match (usable, policy) {
        (Some(status), "IfNotPresent" | "Never") => {
            let message = format!(
                "Container image {image:?} already present on machine and can be accessed by the pod"
            );
            emit(Level::Normal, "Pulled", message);
            return Ok(status);
        }
        (None, "Never") => {
            let message = format!("Container image {image:?} is not present with pull policy of Never");
            emit(Level::Warning, "ErrImageNeverPull", message.clone());
            return Err(ContainerStartError::new(StartFailureReason::ImageNeverPull, message));
        }
        _ => {}
    }
    pull(snapshot, container, &name).await.map_err(|error| ContainerStartError { is_absent, ..error })
}

/// Returns `Always` for `latest` and untagged images, and `IfNotPresent` otherwise. The API server normally
/// sets this default.
fn default_policy(image: &str) -> &'static str {
    let last = image.rsplit('/').next().unwrap_or(image);
    match last.split_once(':') {
        _ if last.contains('@') => "IfNotPresent",
        None | Some((_, "latest")) => "Always",
        Some(_) => "IfNotPresent",
    }
}

async fn pull(
    snapshot: &PodSnapshot,
    container: &PodContainer,
    image: &str,
) -> Result<ImageStatus, ContainerStartError> {
    let images = snapshot.context.runtime.images();
    let emit = |level, reason, message| {
        snapshot.context.events.pod(&snapshot.pod, Some(container.name()), level, reason, message)
    };
    emit(Level::Normal, "Pulling", format!("Pulling image {image:?}"));
    let start = tokio::time::Instant::now();
    let credentials = credential::for_image(snapshot, image).await;
    let report =
        |progress| emit(Level::Normal, "PullProgress", format!("Pulling image {image:?}: {progress}"));
    let fetched = Box::pin(pull_with_intent(&*images, &snapshot.context.pulls, image, &credentials.found));
    match snapshot.context.metrics.instrument_operation("pull_image", with_progress(fetched, report)).await {
        Ok(status) => {
            snapshot.context.pulls.forget_failures(image).await;
            let millis = i64::try_from(start.elapsed().as_millis()).unwrap_or(i64::MAX);
            let took = kube_api_values::duration::format(jiff::SignedDuration::from_millis(millis));
            let text = format!(
                "Successfully pulled image {image:?} in {took} ({took} including waiting). Image size: {} bytes.",
                status.size
            );
            emit(Level::Normal, "Pulled", text);
            Ok(status)
        }
        Err(error) => {
            snapshot.context.pulls.record_failed(image, &error).await;
            credential::warn_of_missing_secrets(snapshot, &credentials.missing_secrets);
            emit(Level::Warning, "Failed", format!("Failed to pull image {image:?}: {error}"));
            Err(ContainerStartError::image(StartFailureReason::ImagePull, error, image))
        }
    }
}

/// Runs a pull and reports its progress at growing intervals, if the runtime provides any.
async fn with_progress<T>(pull: impl Future<Output = T>, mut report: impl FnMut(String)) -> T {
    let observer = PullProgressObserver::default();
    let mut delay = FIRST_PROGRESS_DELAY;
    let mut pull = pin!(observer.observe(pull));
    loop {
        if let Ok(pulled) = tokio::time::timeout(delay, &mut pull).await {
            return pulled;
        }
        if let (done, all @ 1..) = observer.bytes() {
            let done = done as f64 / 1e6;
            let all = all as f64 / 1e6;
            report(format!("{done:.1} of {all:.1} MB ({:.0}%)", (done / all * 100.0).floor()));
        }
        delay = (delay * 2).min(MAX_PROGRESS_DELAY);
    }
}

/// Pulls an image. If the pull may use the pod's own credentials, first records that it is in progress
/// (upstream's `ImagePullIntent`).
async fn pull_with_intent(
    images: &dyn ImageService,
    pulls: &ImagePullManager,
    image: &str,
    credentials: &[PullCredential],
) -> Result<ImageStatus, String> {
    if credentials.iter().all(|credential| credential.fingerprints.is_empty()) {
        return try_credentials(images, pulls, image, credentials).await;
    }
    let intent = pulls.begin_pull(images, image).await.map_err(|error| error.to_string())?;
    let pulled = try_credentials(images, pulls, image, credentials).await;
    pulls.end_pull(images, intent).await;
    pulled
}

/// Tries the credentials in order, or an anonymous pull if there are none, and records the one that works. On
/// failure, returns the errors of all attempts.
async fn try_credentials(
    images: &dyn ImageService,
    pulls: &ImagePullManager,
    image: &str,
    credentials: &[PullCredential],
) -> Result<ImageStatus, String> {
    let mut errors: Vec<String> = Vec::new();
    // Unlike upstream, an expired `docker login` on the node does not fail the pull of a public image.
    let anonymous = credentials.iter().all(|credential| credential.is_docker_login).then_some(None);
    for credential in credentials.iter().map(Some).chain(anonymous) {
        match images.pull(image, credential.map(|credential| &credential.auth)).await {
            Ok(id) => {
                // Some runtimes return a digest reference from a pull, but pull records are keyed by image ID.
                let status = images.status(&id).await.map_err(|error| error.to_string())?.unwrap_or_default();
                pulls
                    .record_pulled(&status.id, credential.map_or(&[], |credential| &credential.fingerprints))
                    .await;
                return Ok(ImageStatus { id, ..status });
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    errors.dedup();
    Err(if errors.len() == 1 { errors.concat() } else { format!("[{}]", errors.join(", ")) })
}

#[cfg(test)]
mod tests;
