//! What a container's mounts need of the runtime: images, and recursion of read-only.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::api::core::v1::Container;

use super::{ops::Subject, pull, start::StartError};
use crate::{
    Error, Result,
    pod::spec::PodContainer,
    seam::{ImageRef, Isolation, Mount},
    volumes::image_source,
};

/// The runtime's references for images, by the user's names.
pub(super) type Images = BTreeMap<String, ImageRef>;

/// Makes sure that the images of a container's image volumes are there, each by its volume's pull policy.
pub(super) async fn pull_images(subject: &Subject, container: &PodContainer) -> Result<Images, StartError> {
    let (mut images, mounts) = (Images::new(), container.spec.volume_mounts.as_deref().unwrap_or_default());
    for mount in mounts {
        let Some(source) = image_source(&subject.pod, &mount.name) else { continue };
        let reference = source.reference.clone().unwrap_or_default();
        if images.contains_key(&reference) {
            continue;
        }
        // Events, credentials and back-off are those of the container's own image.
        let mut puller = container.clone();
        (puller.spec.image, puller.spec.image_pull_policy) =
            (Some(reference.clone()), source.pull_policy.clone());
        images.insert(reference, pull::ensure(subject, &puller).await?.id);
    }
    Ok(images)
}

/// Completes mounts for a runtime that gives this.
pub(super) fn fit(
    mounts: &mut [Mount],
    container: &Container,
    images: &Images,
    given: Isolation,
) -> Result<()> {
    let if_possible = |path: &Path| {
        let mut wanted = container.volume_mounts.iter().flatten();
        wanted.any(|one| {
            one.recursive_read_only.as_deref() == Some("IfPossible")
                && Path::new("/").join(&one.mount_path) == path
        })
    };
    for mount in mounts {
        match &mut mount.image {
            Some(_) if !given.image_volumes => {
                return Err(Error::Invalid("the runtime does not support image volumes".to_owned()));
            }
            Some(image) => image.image = images.get(&image.user_image).cloned().unwrap_or_default(),
            None => {
                mount.recursive_read_only |= given.recursive_read_only && if_possible(&mount.container_path)
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::seam::ImageMount;

    #[test]
    fn mounts_get_what_the_runtime_can_give() {
        let mount =
            json!({"name": "a", "mountPath": "a", "readOnly": true, "recursiveReadOnly": "IfPossible"});
        let container = serde_json::from_value(json!({"name": "c", "volumeMounts": [mount]})).unwrap();
        let fitted = |mount: &Mount, given| {
            let mut mounts = [mount.clone()];
            fit(&mut mounts, &container, &[("data".into(), "sha256:1".into())].into(), given)
                .ok()
                .map(|()| mounts[0].clone())
        };
        let (none, all) = (Isolation::default(), {
            let mut isolation = Isolation::default();
            isolation.recursive_read_only = true;
            isolation.image_volumes = true;
            isolation
        });
        let plain = Mount { container_path: "/a".into(), ..Mount::default() };
        assert_eq!(
            [none, all].map(|given| fitted(&plain, given).unwrap().recursive_read_only),
            [false, true]
        );
        let image = Mount {
            image: Some({
                let mut image = ImageMount::default();
                image.user_image = "data".into();
                image
            }),
            ..plain
        };
        assert_eq!(fitted(&image, none), None);
        assert_eq!(fitted(&image, all).unwrap().image.unwrap().image, "sha256:1");
    }
}
