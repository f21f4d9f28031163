//! Getting a container's image onto the node.

mod access;
mod credential;
mod keyring;
mod plugins;

use std::{pin::pin, time::Duration};

use kube_node_seam::progress::Observer;

use self::credential::Credential;
use super::{ops::Subject, start::StartError};
use crate::events::Level;
use crate::image::Pulls;
use crate::pod::spec::PodContainer;
use crate::seam::{ImageService, ImageStatus};

/// When a pull first reports its progress. Each pause is twice the last, since only so many events of a pod are written.
const FIRST_REPORT: Duration = Duration::from_secs(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// Makes sure that the image is there, by the container's pull policy. An image that the pod may not use counts as absent.
pub(super) async fn ensure(subject: &Subject, container: &PodContainer) -> Result<ImageStatus, StartError> {
    let image = container.spec.image.clone().unwrap_or_default();
    let images = subject.context.runtime.images();
    let say = |level, reason, message| {
        subject.context.events.pod(&subject.pod, Some(container.name()), level, reason, message)
    };
    let policy = container.spec.image_pull_policy.as_deref().unwrap_or_else(|| default_policy(&image));
    let present = images.status(&image).await.map_err(|e| {
        let message = format!("Failed to inspect image {image:?}: {e}");
        say(Level::Warning, "InspectFailed", message.clone());
        StartError::image("ImageInspectError", message, &image)
    })?;
    let is_absent = present.is_none();
    let name = present.as_ref().map_or(&*image, |status| access::registry_name(&image, status)).to_owned();
    let usable = match present {
        Some(status) if policy != "Always" && Box::pin(access::is_allowed(subject, &name, &status)).await => {
            Some(status)
        }
        _ => None,
    };
    match (usable, policy) {
        (Some(status), "IfNotPresent" | "Never") => {
            let message = format!("Container image {image:?} already present on machine");
            say(Level::Normal, "Pulled", message);
            return Ok(status);
        }
        (None, "Never") => {
            let message = format!("Container image {image:?} is not present with pull policy of Never");
            say(Level::Warning, "ErrImageNeverPull", message.clone());
            return Err(StartError::new("ErrImageNeverPull", message));
        }
        _ => {}
    }
    pull(subject, container, &name).await.map_err(|error| StartError { is_absent, ..error })
}

/// `Always` for `latest` and untagged images, else `IfNotPresent`; the API server normally fills this in.
fn default_policy(image: &str) -> &'static str {
    let last = image.rsplit('/').next().unwrap_or(image);
    match last.split_once(':') {
        _ if last.contains('@') => "IfNotPresent",
        None | Some((_, "latest")) => "Always",
        Some(_) => "IfNotPresent",
    }
}

async fn pull(subject: &Subject, container: &PodContainer, image: &str) -> Result<ImageStatus, StartError> {
    let images = subject.context.runtime.images();
    let say = |level, reason, message| {
        subject.context.events.pod(&subject.pod, Some(container.name()), level, reason, message)
    };
    say(Level::Normal, "Pulling", format!("Pulling image {image:?}"));
    let began = tokio::time::Instant::now();
    let credentials = credential::for_image(subject, image).await;
    let report =
        |progress| say(Level::Normal, "PullProgress", format!("Pulling image {image:?}: {progress}"));
    let fetched = Box::pin(fetch(&*images, &subject.context.pulls, image, &credentials));
    match subject.context.metrics.operation("pull_image", reporting(fetched, report)).await {
        Ok(status) => {
            let took = format!("{:.3}s", began.elapsed().as_secs_f64());
            let text = format!(
                "Successfully pulled image {image:?} in {took} ({took} including waiting). Image size: {} bytes.",
                status.size
            );
            say(Level::Normal, "Pulled", text);
            Ok(status)
        }
        Err(error) => {
            say(Level::Warning, "Failed", format!("Failed to pull image {image:?}: {error}"));
            Err(StartError::image("ErrImagePull", error, image))
        }
    }
}

/// Tells now and then how far a pull is, if its runtime knows.
async fn reporting<T>(pull: impl Future<Output = T>, mut report: impl FnMut(String)) -> T {
    let (observer, mut pause) = (Observer::default(), FIRST_REPORT);
    let mut pull = pin!(observer.observe(pull));
    loop {
        if let Ok(pulled) = tokio::time::timeout(pause, &mut pull).await {
            return pulled;
        }
        if let (done, all @ 1..) = observer.bytes() {
            let (done, all) = (done as f64 / 1e6, all as f64 / 1e6);
            report(format!("{done:.1} of {all:.1} MB ({:.0}%)", (done / all * 100.0).floor()));
        }
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// Pulls an image, under a recorded intent if a pod's own credentials may be used.
async fn fetch(
    images: &dyn ImageService,
    pulls: &Pulls,
    image: &str,
    credentials: &[Credential],
) -> Result<ImageStatus, String> {
    if credentials.iter().all(|credential| credential.fingerprints.is_empty()) {
        return try_each(images, pulls, image, credentials).await;
    }
    let intent = pulls.begin(images, image).await.map_err(|error| error.to_string())?;
    let pulled = try_each(images, pulls, image, credentials).await;
    pulls.end(images, intent).await;
    pulled
}

/// Tries the credentials in order, or none if there are none, and records the one that works. Fails with the error of each attempt.
async fn try_each(
    images: &dyn ImageService,
    pulls: &Pulls,
    image: &str,
    credentials: &[Credential],
) -> Result<ImageStatus, String> {
    let mut errors: Vec<String> = Vec::new();
    for credential in credentials.iter().map(Some).chain(credentials.is_empty().then_some(None)) {
        match images.pull(image, credential.map(|credential| &credential.auth)).await {
            Ok(id) => {
                // Some runtimes answer a pull with a digest reference, and records are by ID.
                let status = images.status(&id).await.map_err(|error| error.to_string())?.unwrap_or_default();
                pulls.pulled(&status.id, credential.map_or(&[], |credential| &credential.fingerprints)).await;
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
