//! Getting a container's image onto the node.

mod keyring;
mod plugins;

use std::{pin::pin, time::Duration};

use kube_node_seam::progress::Observer;

use super::{ops::Subject, start::StartError};
use crate::events::Level;
use crate::pod::spec::{PodContainer, pod_ref, spec_of};
use crate::seam::{ImageService, ImageStatus, RegistryAuth};

/// When a pull first reports its progress. Each pause is twice the last, since only so many events of a pod are written.
const FIRST_REPORT: Duration = Duration::from_secs(3);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// Makes sure that the image is there, by the container's pull policy.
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
    match (present, policy) {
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
    pull(subject, container, &image).await.map_err(|error| StartError { is_absent, ..error })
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
    let mut auths = credentials(subject, image).await;
    auths.extend(Box::pin(plugins::credentials(subject, image)).await);
    let report =
        |progress| say(Level::Normal, "PullProgress", format!("Pulling image {image:?}: {progress}"));
    match subject
        .context
        .metrics
        .operation("pull_image", reporting(fetch(&*images, image, &auths), report))
        .await
    {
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

/// Pulls with one after the other of the credentials, or without any; fails with what each attempt said.
async fn fetch(
    images: &dyn ImageService,
    image: &str,
    auths: &[RegistryAuth],
) -> Result<ImageStatus, String> {
    let mut errors: Vec<String> = Vec::new();
    for auth in auths.iter().map(Some).chain(auths.is_empty().then_some(None)) {
        match images.pull(image, auth).await {
            Ok(id) => {
                let status = images.status(&id).await.map_err(|error| error.to_string())?;
                return Ok(ImageStatus { id, ..status.unwrap_or_default() });
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    errors.dedup();
    Err(if errors.len() == 1 { errors.concat() } else { format!("[{}]", errors.join(", ")) })
}

/// What the pod's image pull secrets say about the image's registry, best match first.
async fn credentials(subject: &Subject, image: &str) -> Vec<RegistryAuth> {
    let namespace = pod_ref(&subject.pod).namespace;
    let (spec, mut secrets, mut missing) = (spec_of(&subject.pod), Vec::new(), Vec::new());
    for reference in spec.image_pull_secrets.iter().flatten() {
        match subject.context.objects.secret(&namespace, &reference.name).await {
            Ok(Some(secret)) => secrets.push(secret),
            Ok(None) | Err(_) => missing.push(reference.name.as_str()),
        }
    }
    if !missing.is_empty() {
        let names = missing.join(", ");
        let text = format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        );
        subject.warn("FailedToRetrieveImagePullSecret", text);
    }
    keyring::matching(&secrets, image)
}

#[cfg(test)]
mod tests;
