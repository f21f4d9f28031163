//! The contract test suite for image services.

use super::rule::Call;
use crate::{Error, ImageService, ImageStatus};

/// An image name that [`image_suite`] expects not to exist: nothing listens on this localhost port.
pub const ABSENT_IMAGE: &str = "localhost:1/conformance/none:1";

/// Tests a runtime's image service. `image` is the full name of a present image, which the suite removes. For
/// a name like `docker.io/library/NAME:latest`, the short forms are checked too.
///
/// # Panics
/// Panics with a description of the violation if the service breaks the [`ImageService`] contract.
pub async fn image_suite(images: &dyn ImageService, image: &str) {
    let status = check_lookup_by_all_names(images, image).await;
    check_absent_image_not_found(images).await;
    images.usage().succeeds("`usage` succeeds").await;
    check_remove_deletes_all_names(images, image, &status).await;
}

async fn look_up(images: &dyn ImageService, name: &str) -> Option<ImageStatus> {
    images.status(name).succeeds("`status` succeeds, also for an absent image").await
}

async fn count_listed(images: &dyn ImageService, id: &str) -> usize {
    images.list().succeeds("`list` succeeds").await.iter().filter(|image| image.id == id).count()
}

async fn check_lookup_by_all_names(images: &dyn ImageService, image: &str) -> ImageStatus {
    let status = look_up(images, image).await.unwrap_or_else(|| panic!("the suite needs the image {image}"));
    assert!(status.repo_tags.iter().any(|tag| tag == image), "`repo_tags` has the name {image}: {status:?}");
    assert!(status.size > 0, "an image has a size: {status:?}");

    let mut aliases = match image.strip_circumfix("docker.io/library/", ":latest") {
        Some(name) => vec![name.to_owned(), format!("{name}:latest"), format!("docker.io/{name}")],
        None => Vec::new(),
    };
    aliases.push(status.id.clone());
    for name in aliases {
        assert_eq!(look_up(images, &name).await.as_ref(), Some(&status), "the image is also found as {name}");
    }
    assert_eq!(count_listed(images, &status.id).await, 1, "an image is listed once");
    status
}

async fn check_absent_image_not_found(images: &dyn ImageService) {
    assert_eq!(look_up(images, ABSENT_IMAGE).await, None, "an absent image has no status");

    let rule = "a pull from an unreachable registry fails with `Failed` or `Unavailable`";
    let pull = images.pull(ABSENT_IMAGE, None);
    pull.fails(rule, |error| matches!(error, Error::Failed(_) | Error::Unavailable { .. })).await;
    images.remove(ABSENT_IMAGE).succeeds("removing an absent image succeeds").await;
}

async fn check_remove_deletes_all_names(images: &dyn ImageService, image: &str, status: &ImageStatus) {
    for _ in 0..2 {
        images.remove(image).succeeds("`remove` is idempotent").await;
        assert_eq!(look_up(images, image).await, None, "a removed image is not found by its name");
        assert_eq!(look_up(images, &status.id).await, None, "a removed image is not found by its ID");
    }
    assert_eq!(count_listed(images, &status.id).await, 0, "a removed image is not listed");
}
