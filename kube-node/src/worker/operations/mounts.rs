//! The mount features that depend on the container runtime: image volumes and recursive read-only mounts.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::api::core::v1::Container;

use super::{PodSnapshot, pull};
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
        let image =
            pull::ensure_image(snapshot, container.name(), &reference, source.pull_policy.as_deref()).await?;
        images.insert(reference, image.id);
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
    for mount in mounts {
        if let Some(image) = &mut mount.image {
            if !capabilities.image_volumes {
                return Err(Error::Invalid("the runtime does not support image volumes".to_owned()));
            }
            image.image = images.get(&image.user_image).cloned().unwrap_or_default();
            continue;
        }

        if mount.recursive_read_only && !capabilities.recursive_read_only {
            let path = mount.container_path.display();
            return Err(Error::Invalid(format!(
                "{path}: the runtime does not support recursive read-only mounts"
            )));
        }
        if capabilities.recursive_read_only && is_recursive_if_possible(container, &mount.container_path) {
            mount.recursive_read_only = true;
        }
    }
    Ok(())
}

/// Returns whether the container's volume mount at `path` has `recursiveReadOnly: IfPossible`.
fn is_recursive_if_possible(container: &Container, path: &Path) -> bool {
    container.volume_mounts.iter().flatten().any(|mount| {
        // A `mountPath` may be relative, whereas `path` is always absolute.
        mount.recursive_read_only.as_deref() == Some("IfPossible")
            && Path::new("/").join(&mount.mount_path) == path
    })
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
