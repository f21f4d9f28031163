//! Pulls container images according to their pull policy.
//!
//! [`credential`] collects the credentials that a pod has for an image, and [`access`] decides whether the pod
//! may use an image that is already on the node.

mod access;
mod credential;
mod docker_config;
mod keyring;
mod plugins;

use std::{pin::pin, time::Duration};

use jiff::SignedDuration;
use kube_api_values::image_reference::{self, Reference};
use kube_node_seam::progress::PullProgressObserver;
use tokio::time::Instant;

use self::credential::PullCredential;
use super::{PodSnapshot, aggregate};
use crate::{
    Error,
    container::image::ImagePullManager,
    pod::start_failure::{ContainerStartError, StartFailureReason},
    seam::{ImageService, ImageStatus},
    state::events::Level,
};

/// The delay before a pull's first progress event. Each later delay doubles, because a pod's events are rate
/// limited.
const FIRST_PROGRESS_DELAY: Duration = Duration::from_secs(3);
const MAX_PROGRESS_DELAY: Duration = Duration::from_secs(600);
const BYTES_PER_MEGABYTE: f64 = 1e6;

/// The reason why an image was not pulled.
#[derive(Debug, thiserror::Error)]
enum PullError {
    /// The pull failed with every credential. Has the error of each attempt.
    #[error("{}", describe_attempts(.0))]
    AllAttemptsFailed(Vec<Error>),
    /// The pull could not be recorded beforehand, or the pulled image could not be inspected.
    #[error(transparent)]
    Bookkeeping(#[from] Error),
}

fn describe_attempts(errors: &[Error]) -> String {
    let mut messages: Vec<String> = errors.iter().map(Error::to_string).collect();
    messages.dedup();
    aggregate(&messages)
}

/// Ensures that an image for the named container is present, according to the pull `policy`. An image that the
/// pod is not authorized to use counts as absent.
pub(super) async fn ensure_image(
    snapshot: &PodSnapshot,
    container: &str,
    image: &str,
    policy: Option<&str>,
) -> Result<ImageStatus, ContainerStartError> {
    let policy = policy.unwrap_or_else(|| default_policy(image));
    let present = inspect(snapshot, container, image).await?;
    let is_absent = present.is_none();
    let name = match &present {
        Some(status) => access::registry_name(image, status).to_owned(),
        None => image.to_owned(),
    };

    if let Some(status) = present
        && matches!(policy, "IfNotPresent" | "Never")
        && Box::pin(access::is_allowed(snapshot, &name, &status)).await
    {
        let message =
            format!("Container image {image:?} already present on machine and can be accessed by the pod");
        snapshot.container_event(container, Level::Normal, "Pulled", message);
        return Ok(status);
    }

    if policy == "Never" {
        let message = format!("Container image {image:?} is not present with pull policy of Never");
        snapshot.container_event(container, Level::Warning, "ErrImageNeverPull", message.clone());
        return Err(ContainerStartError::new(StartFailureReason::ImageNeverPull, message));
    }

    let pulled = pull(snapshot, container, &name).await;
    if is_absent { pulled.map_err(ContainerStartError::with_absent_image) } else { pulled }
}

/// Returns `Always` for `latest` and untagged images, and `IfNotPresent` otherwise. The API server normally
/// sets this default.
fn default_policy(image: &str) -> &'static str {
    match Reference::split(image) {
        Reference { tag: None | Some("latest"), digest: None, .. } => "Always",
        _ => "IfNotPresent",
    }
}

/// Returns the status of an image if it is on the node.
async fn inspect(
    snapshot: &PodSnapshot,
    container: &str,
    image: &str,
) -> Result<Option<ImageStatus>, ContainerStartError> {
    let result = snapshot.context.runtime.images().status(image).await;

    // An image that is present can be used under any name. Otherwise an invalid name is the more useful error.
    if !matches!(result, Ok(Some(_)))
        && let Err(cause) = image_reference::validate(image)
    {
        let message = format!(
            "Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: {cause}"
        );
        snapshot.container_event(container, Level::Warning, "InspectFailed", message.clone());
        return Err(ContainerStartError::new(StartFailureReason::InvalidImageName, message));
    }

    match result {
        Ok(status) => Ok(status),
        Err(error) => {
            let message = format!("Failed to inspect image {image:?}: {error}");
            snapshot.container_event(container, Level::Warning, "InspectFailed", message.clone());
            Err(ContainerStartError::image(StartFailureReason::ImageInspect, message, image))
        }
    }
}

/// Pulls an image, and records the events for its start, progress and outcome.
async fn pull(
    snapshot: &PodSnapshot,
    container: &str,
    image: &str,
) -> Result<ImageStatus, ContainerStartError> {
    let context = &snapshot.context;
    let images = context.runtime.images();
    snapshot.container_event(container, Level::Normal, "Pulling", format!("Pulling image {image:?}"));

    let start = Instant::now();
    let credentials = credential::for_image(snapshot, image).await;
    let attempts = Box::pin(pull_with_intent(&*images, &context.pulls, image, &credentials.found));
    let pulling = with_progress(attempts, |progress| {
        let message = format!("Pulling image {image:?}: {progress}");
        snapshot.container_event(container, Level::Normal, "PullProgress", message);
    });

    match context.metrics.instrument_operation("pull_image", pulling).await {
        Ok(status) => {
            context.pulls.forget_failures(image).await;
            let message = pulled_message(image, &status, start.elapsed());
            snapshot.container_event(container, Level::Normal, "Pulled", message);
            Ok(status)
        }
        Err(error) => {
            // If the disk was too full, this makes the image garbage collector free space.
            let cause = error.to_string();
            context.pulls.record_failed(image, &cause).await;

            credential::warn_of_missing_secrets(snapshot, &credentials.missing_secrets);
            let message = format!("Failed to pull image {image:?}: {cause}");
            snapshot.container_event(container, Level::Warning, "Failed", message);
            Err(ContainerStartError::image(StartFailureReason::ImagePull, cause, image))
        }
    }
}

fn pulled_message(image: &str, status: &ImageStatus, elapsed: Duration) -> String {
    let millis = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
    let took = kube_api_values::duration::format(SignedDuration::from_millis(millis));
    format!(
        "Successfully pulled image {image:?} in {took} ({took} including waiting). Image size: {} bytes.",
        status.size
    )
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

        let (done_bytes, total_bytes) = observer.bytes();
        if total_bytes > 0 {
            let done = done_bytes as f64 / BYTES_PER_MEGABYTE;
            let total = total_bytes as f64 / BYTES_PER_MEGABYTE;
            let percent = (done / total * 100.0).floor();
            report(format!("{done:.1} of {total:.1} MB ({percent:.0}%)"));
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
) -> Result<ImageStatus, PullError> {
    if credentials.iter().all(PullCredential::is_node_wide) {
        return try_credentials(images, pulls, image, credentials).await;
    }

    let intent = pulls.begin_pull(images, image).await?;
    let result = try_credentials(images, pulls, image, credentials).await;
    pulls.end_pull(images, intent).await;
    result
}

/// Tries the credentials in order, or an anonymous pull if there are none, and records the one that works.
async fn try_credentials(
    images: &dyn ImageService,
    pulls: &ImagePullManager,
    image: &str,
    credentials: &[PullCredential],
) -> Result<ImageStatus, PullError> {
    // Unlike upstream, an expired `docker login` on the node does not fail the pull of a public image.
    let mut attempts: Vec<Option<&PullCredential>> = credentials.iter().map(Some).collect();
    if credentials.iter().all(PullCredential::is_docker_login) {
        attempts.push(None);
    }

    let mut errors = Vec::new();
    for credential in attempts {
        match images.pull(image, credential.map(|credential| &credential.auth)).await {
            Ok(id) => {
                // Some runtimes return a digest reference from a pull, but pull records are keyed by image ID.
                let status = images.status(&id).await?.unwrap_or_default();
                let fingerprints = credential.map_or_default(PullCredential::fingerprints);
                pulls.record_pulled(&status.id, fingerprints).await;
                return Ok(ImageStatus { id, ..status });
            }
            Err(error) => errors.push(error),
        }
    }
    Err(PullError::AllAttemptsFailed(errors))
}

#[cfg(test)]
mod tests;
