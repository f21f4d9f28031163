//! Why a container did not start.

use jiff::Timestamp;

/// The step at which a container's start failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartFailureReason {
    InvalidImageName,
    ImageInspect,
    ImageNeverPull,
    ImagePull,
    CreateConfig,
    Create,
    Run,
    PostStartHook,
}

impl StartFailureReason {
    /// Returns the waiting reason in the container's status.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::InvalidImageName => "InvalidImageName",
            Self::ImageInspect => "ImageInspectError",
            Self::ImageNeverPull => "ErrImageNeverPull",
            Self::ImagePull => "ErrImagePull",
            Self::CreateConfig => "CreateContainerConfigError",
            Self::Create => "CreateContainerError",
            Self::Run => "RunContainerError",
            Self::PostStartHook => "PostStartHookError",
        }
    }
}

/// The error from one attempt to start a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ContainerStartError {
    pub(crate) reason: StartFailureReason,
    pub(crate) message: String,
    /// The image, if the error is about pulling or inspecting it.
    pub(crate) image: Option<FailedImage>,
}

/// An image that could not be pulled or inspected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FailedImage {
    pub(crate) name: String,
    /// Whether the image is known to be missing from the node. Its appearance then ends the pull backoff.
    pub(crate) is_absent: bool,
}

impl ContainerStartError {
    pub(crate) fn new(reason: StartFailureReason, message: String) -> Self {
        Self { reason, message, image: None }
    }

    /// Returns an error in pulling or inspecting `image`.
    pub(crate) fn image(reason: StartFailureReason, message: String, image: &str) -> Self {
        let image = FailedImage { name: image.to_owned(), is_absent: false };
        Self { reason, message, image: Some(image) }
    }

    /// Records that the image of this error is missing from the node.
    pub(crate) fn with_absent_image(mut self) -> Self {
        if let Some(image) = &mut self.image {
            image.is_absent = true;
        }
        self
    }
}

/// A container's last start error, and when to retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ContainerStartFailure {
    pub(crate) reason: StartFailureReason,
    pub(crate) message: String,
    /// The time of the next start attempt.
    pub(crate) retry_at: Timestamp,
    pub(crate) pull_backoff: Option<ImagePullBackoff>,
}

impl ContainerStartFailure {
    /// Returns the image pull backoff, once it has replaced the failure's own reason.
    pub(crate) fn reported_backoff(&self, now: Timestamp) -> Option<&ImagePullBackoff> {
        self.pull_backoff.as_ref().filter(|backoff| backoff.from <= now)
    }

    /// Returns the waiting reason and message to report at `now`.
    pub(crate) fn reason_at(&self, now: Timestamp) -> (&'static str, String) {
        let Some(backoff) = self.reported_backoff(now) else {
            return (self.reason.as_str(), self.message.clone());
        };
        let message = format!("{}: {}: {}", backoff.message(), self.reason.as_str(), self.message);
        (ImagePullBackoff::REASON, message)
    }
}

/// The wait between two attempts to pull an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImagePullBackoff {
    /// The time from which the container's status reports the backoff.
    pub(crate) from: Timestamp,
    pub(crate) image: String,
}

impl ImagePullBackoff {
    pub(crate) const REASON: &str = "ImagePullBackOff";

    pub(crate) fn message(&self) -> String {
        format!("Back-off pulling image {:?}", self.image)
    }
}
