//! The mount features that depend on the container runtime: image volumes and recursive read-only mounts.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::api::core::v1::Container;

use super::PodSnapshot;
use super::pull;
use crate::{
    Error, Result,
    pod::{spec::PodContainer, start_failure::ContainerStartError},
    seam::{ImageRef, Mount, RuntimeCapabilities},
    storage::volumes::image_source,
};

/// The runtime's image references, by the image name in the pod spec.
pub(super) type ImageVolumeRefs = BTreeMap<String, ImageRef>;

/// Ensures that the images of a container's image volumes are present, each according to its volume's pull policy.
pub(super) async fn pull_images(
    snapshot: &PodSnapshot,
    container: &PodContainer,
) -> Result<ImageVolumeRefs, ContainerStartError> {
    let mut images = ImageVolumeRefs::new();
    let mounts = container.spec.volume_mounts.as_deref().unwrap_or_default();
    for mount in mounts {
        let Some(source) = image_source(&snapshot.pod, &mount.name) else { continue };
        let reference = source.reference.clone().unwrap_or_default();
        if images.contains_key(&reference) {
            continue;
        }
        // Pull an image volume with the same events, credentials and backoff as the container's own image.
        let mut puller = container.clone();
        puller.spec.image = Some(reference.clone());
        puller.spec.image_pull_policy = source.pull_policy.clone();
        images.insert(reference, pull::ensure_image(snapshot, &puller).await?.id);
    }
    Ok(images)
}

/// Adapts mounts to the runtime's capabilities: resolves image volumes and `recursiveReadOnly: IfPossible`.
/// Fails if a mount needs a feature that the runtime lacks.
pub(super) fn adapt_to_runtime(
    mounts: &mut [Mount],
    container: &Container,
    images: &ImageVolumeRefs,
    capabilities: &RuntimeCapabilities,
) -> Result<()> {
    let if_possible = |path: &Path| {
        let mut volume_mounts = container.volume_mounts.iter().flatten();
        volume_mounts.any(|volume_mount| {
            volume_mount.recursive_read_only.as_deref() == Some("IfPossible")
                && Path::new("/").join(&volume_mount.mount_path) == path
        })
    };
    for mount in mounts {
        match &mut mount.image {
            Some(_) if !capabilities.image_volumes => {
                return Err(Error::Invalid("the runtime does not support image volumes".to_owned()));
            }
            Some(image) => image.image = images.get(&image.user_image).cloned().unwrap_or_default(),
            None if mount.recursive_read_only && !capabilities.recursive_read_only => {
                return Err(Error::Invalid(format!(
                    "{}: the runtime does not support recursive read-only mounts",
                    mount.container_path.display()
                )));
            }
            None => {
                mount.recursive_read_only |=
                    capabilities.recursive_read_only && if_possible(&mount.container_path)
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
    fn mounts_adapt_to_runtime_capabilities() {
        let mount =
            json!({"name": "a", "mountPath": "a", "readOnly": true, "recursiveReadOnly": "IfPossible"});
        let container = serde_json::from_value(json!({"name": "c", "volumeMounts": [mount]})).unwrap();
        let adapted = |mount: &Mount, capabilities| {
            let mut mounts = [mount.clone()];
            adapt_to_runtime(
                &mut mounts,
                &container,
                &[("data".into(), "sha256:1".into())].into(),
                capabilities,
            )
            .ok()
            .map(|()| mounts[0].clone())
        };
        let none = &RuntimeCapabilities::default();
        let all = &RuntimeCapabilities {
            recursive_read_only: true,
            image_volumes: true,
            ..RuntimeCapabilities::default()
        };
        let plain = Mount { container_path: "/a".into(), ..Mount::default() };
        assert_eq!(
            [none, all].map(|capabilities| adapted(&plain, capabilities).unwrap().recursive_read_only),
            [false, true]
        );
        let required = Mount { recursive_read_only: true, ..plain.clone() };
        assert_eq!(adapted(&required, none), None);
        assert_eq!(adapted(&required, all), Some(required.clone()));
        let image = Mount {
            image: Some({
                let mut image = ImageMount::default();
                image.user_image = "data".into();
                image
            }),
            ..plain
        };
        assert_eq!(adapted(&image, none), None);
        assert_eq!(adapted(&image, all).unwrap().image.unwrap().image, "sha256:1");
    }
}
