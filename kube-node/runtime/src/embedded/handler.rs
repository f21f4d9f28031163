//! The RuntimeClass handlers, and the CDI devices that a container requests under them.

use kube_node_seam::ContainerConfig;

use super::spec;
use crate::image::ImageConfig;

/// The accepted handlers. Those of sandboxed runtimes, such as gVisor and Kata, are absent, because their pods
/// expect more isolation.
pub(super) const HANDLERS: [&str; 6] = ["", "embedded", "runc", "crun", "nvidia", "nvidia-cdi"];
/// The prefix of container annotations whose values are comma-separated CDI device names.
const CDI_ANNOTATION_PREFIX: &str = "cdi.k8s.io/";

/// Returns a container's CDI device names without duplicates: those of its config, those of its annotations,
/// and under an `nvidia` handler the GPUs in its environment, unless it already has NVIDIA devices.
pub(super) fn cdi_devices(handler: &str, config: &ContainerConfig, image: &ImageConfig) -> Vec<String> {
    let mut names = config.cdi_devices.clone();
    for (key, value) in &config.annotations {
        if key.starts_with(CDI_ANNOTATION_PREFIX) {
            names.extend(split_list(value).map(str::to_owned));
        }
    }

    // Allocated GPUs take precedence, because an image's environment may ask for all of them.
    if handler.starts_with("nvidia") && !names.iter().any(|name| is_nvidia_device(name)) {
        names.extend(visible_gpus(config, image));
    }

    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

/// Translates `NVIDIA_VISIBLE_DEVICES` to CDI names, as NVIDIA's runtime does in its CDI mode. Unlike there,
/// the variable cannot name another vendor's device, which may be allocated to another pod.
fn visible_gpus(config: &ContainerConfig, image: &ImageConfig) -> Vec<String> {
    // The container's variables follow the image's, so the last one counts.
    let variable =
        spec::variables(config, image).filter(|(name, _)| *name == "NVIDIA_VISIBLE_DEVICES").last();
    let Some((_, ids)) = variable else { return Vec::new() };

    let mut names = Vec::new();
    for id in split_list(ids) {
        match id {
            "none" | "void" => {}
            _ if is_nvidia_device(id) => names.push(id.to_owned()),
            _ => names.push(format!("nvidia.com/gpu={id}")),
        }
    }
    names
}

fn is_nvidia_device(name: &str) -> bool {
    name.split_once('/').is_some_and(|(vendor, _)| vendor == "nvidia.com" || vendor.ends_with(".nvidia.com"))
}

fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cdi_devices_come_from_config_and_annotations() {
        let annotations = [("cdi.k8s.io/one", "a.com/x=0,a.com/x=1"), ("other", "a.com/x=2")];
        let config = ContainerConfig {
            cdi_devices: vec!["a.com/x=1".into()],
            annotations: annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            ..ContainerConfig::default()
        };
        assert_eq!(cdi_devices("", &config, &ImageConfig::default()), ["a.com/x=1", "a.com/x=0"]);
    }

    #[test]
    fn nvidia_handler_translates_visible_devices() {
        let image = ImageConfig { env: vec!["NVIDIA_VISIBLE_DEVICES=all".into()], ..ImageConfig::default() };
        for (handler, variable, allocated, expected) in [
            ("runc", None, None, &[][..]),
            ("nvidia", None, None, &["nvidia.com/gpu=all"]),
            ("nvidia", Some("GPU-1,b.nvidia.com/y=2"), None, &["nvidia.com/gpu=GPU-1", "b.nvidia.com/y=2"]),
            ("nvidia", Some("b.com/y=2"), None, &["nvidia.com/gpu=b.com/y=2"]),
            ("nvidia", Some("void"), None, &[]),
            ("nvidia", None, Some("nvidia.com/gpu=0"), &["nvidia.com/gpu=0"]),
        ] {
            let config = ContainerConfig {
                envs: Vec::from_iter(
                    variable.map(|value| ("NVIDIA_VISIBLE_DEVICES".to_owned(), value.to_owned())),
                ),
                cdi_devices: Vec::from_iter(allocated.map(str::to_owned)),
                ..ContainerConfig::default()
            };
            assert_eq!(cdi_devices(handler, &config, &image), expected);
        }
    }
}
