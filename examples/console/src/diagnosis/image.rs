//! Compares a container's image and pull policy with the images on the nodes.

use k8s_openapi::api::core::v1::Node;
use kube_api_values::image_reference::Reference;
use kube_ctrl_informer::Field;

use super::object::{EventExt, Metadata, PodExt, RedactedSecret, SpecAndStatus, Workload};
use super::{Container, Finding, Observed, references};

const DOCKER_HUB: &str = "docker.io";

/// An image reference, with the defaults that runtimes apply.
#[derive(Debug, PartialEq, Eq)]
struct ImageName<'a> {
    registry: &'a str,
    repository: &'a str,
    /// The digest if there is one, and otherwise the tag.
    version: &'a str,
}

impl<'a> ImageName<'a> {
    fn parse(image: &'a str) -> Self {
        let reference = Reference::split(image);
        let (registry, path) = reference.registry_and_path();
        Self {
            registry: registry.unwrap_or(DOCKER_HUB),
            repository: path.trim_start_matches("library/"),
            version: reference.digest.or(reference.tag).unwrap_or("latest"),
        }
    }

    /// Returns the last part of the repository.
    fn basename(&self) -> &'a str {
        self.repository.rsplit_once('/').map_or(self.repository, |(_, basename)| basename)
    }
}

/// Explains a container that waits for its image. `message` is that of its waiting state.
pub(super) fn pull_failure(container: &Container<'_>, message: &str, observed: &Observed) -> Finding {
    let image = container.image();
    let subject = format!("image {image:?} of {}", container.title());

    // During a back-off, only an Event still has the registry's answer.
    let prefix = format!("Failed to pull image {image:?}: ");
    let answer =
        container.events(observed).into_iter().find_map(|event| event.message().strip_prefix(&prefix));
    let mut finding = if pull_policy(container) == "Never" {
        Finding::error(format!("{subject} is not on its node, and imagePullPolicy is Never"))
    } else {
        Finding::error(format!("{subject} cannot be pulled")).detail(answer.unwrap_or(message))
    };

    // The remedy is that of the most specific cause: a pull Secret, then the nodes' images, then the pull policy.
    if let Some(cause) = compare_with_secrets(container, observed) {
        finding.text = format!("{}, and {}", cause.text, finding.text);
        finding.remedy = cause.remedy;
    }
    if let Some(hint) = compare_with_nodes(container, observed) {
        finding.text = format!("{}; {}", finding.text, hint.text);
        finding.remedy = finding.remedy.or(hint.remedy);
    }
    finding.remedy.get_or_insert(default_remedy(container));
    finding
}

/// Finds a running container whose tag has moved to another image since it was pulled.
pub(super) fn moved_tag(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let image = container.image();
    let is_pinned = digest(image).is_some();
    if is_pinned {
        return None;
    }

    let running = digest(&container.status.image_id)?;
    let node = observed.get::<Node>("", container.pod.node_name()).found()?;
    let current: Vec<&str> = names_on(node, image)?.iter().filter_map(|name| digest(name)).collect();
    if current.is_empty() || current.contains(&running) {
        return None;
    }

    let text =
        format!("{} runs an older image than the one that its node now has as {image:?}", container.title());
    let remedy = "Restart the pod. A new tag or digest for each build starts a rollout by itself.";
    Some(Finding::info(text).remedy(remedy))
}

/// Finds two pods that run different images under one tag.
pub(super) fn mixed_builds(workload: &Workload, observed: &Observed) -> Option<Finding> {
    let mut pods = observed.pods_of(workload)?.into_iter().filter(|pod| pod.is_active());
    let first_pod = pods.next()?;
    let first_containers = Container::all(first_pod);

    for pod in pods {
        for (first, other) in first_containers.iter().zip(Container::all(pod)) {
            if first.image() == other.image()
                && let Some(first_build) = build_id(first)
                && let Some(other_build) = build_id(&other)
                && first_build != other_build
            {
                let text = format!(
                    "pods {:?} and {:?} have different digests for image {:?}",
                    first_pod.name(),
                    pod.name(),
                    other.image()
                );
                let remedy = "The tag may have moved. Use a new tag or a digest for each build.";
                return Some(Finding::info(text).remedy(remedy).about(pod.link()));
            }
        }
    }
    None
}

/// Finds the image, or a similar one, on a node.
///
/// A node lists only its largest images, so nothing follows from an image that it does not list.
fn compare_with_nodes(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let image = container.image();
    let own_node = observed.get::<Node>("", container.pod.node_name()).found()?;
    let own_name = own_node.name();

    if names_on(own_node, image).is_some() {
        if pull_policy(container) != "Always" {
            return None;
        }
        let text = format!("node {own_name:?} has the image, but imagePullPolicy Always asks the registry");
        let remedy =
            "Set imagePullPolicy: IfNotPresent. Always is the default for :latest and without a tag.";
        return Some(Finding::info(text).remedy(remedy));
    }

    let nodes = observed.list::<Node>("")?;
    if let Some(other) = nodes.iter().find(|node| names_on(node, image).is_some()) {
        let text = format!("node {:?} has the image, but the pod is on {own_name:?}", other.name());
        return Some(Finding::info(text).remedy("Load the image on every node, or let all of them pull it."));
    }

    let similar = similar_name_on(own_node, image)?;
    Some(Finding::info(format!("node {own_name:?} has {similar:?}")))
}

/// Finds a pull Secret that is missing, or that none of them is for the image's registry.
fn compare_with_secrets(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let pod = container.pod;
    let secrets = references::of_pull_secrets(pod.spec());
    if secrets.is_empty() {
        return None;
    }
    if let Some(missing) = references::first_broken(pod, &secrets, observed) {
        return Some(
            missing.remedy("Create the pull Secret in the pod's namespace, and check the image's name."),
        );
    }

    // A Secret that cannot be read or parsed may have the credentials, so there is no finding then.
    let mut registries: Vec<&String> = Vec::new();
    for reference in &secrets {
        let secret = observed.get::<RedactedSecret>(pod.namespace(), reference.name).found()?;
        match secret.type_.as_str() {
            "kubernetes.io/dockerconfigjson" => registries.extend(secret.registries.as_ref()?),
            "kubernetes.io/dockercfg" => return None,
            _ => {}
        }
    }

    let registry = ImageName::parse(container.image()).registry;
    if registries.iter().any(|entry| entry.contains(registry) || entry.contains('*')) {
        return None;
    }

    let remedy = "Check the image's name, or create a Secret of type docker-registry for that server.";
    Some(Finding::info(format!("no pull Secret has credentials for registry {registry:?}")).remedy(remedy))
}

fn default_remedy(container: &Container<'_>) -> &'static str {
    match pull_policy(container) {
        "Never" => "Load the image on the node under this name, or change imagePullPolicy.",
        "Always" => {
            "Check the image's name, the pull Secret and the registry. \
             A loaded image needs imagePullPolicy: IfNotPresent."
        }
        _ => "Check the image's name and tag, the pull Secret, and that the node reaches the registry.",
    }
}

fn pull_policy<'a>(container: &'a Container<'_>) -> &'a str {
    container.spec.image_pull_policy.as_deref().unwrap_or_default()
}

/// Returns all names that the node has for `image`, or `None` if it does not list the image.
fn names_on<'a>(node: &'a Node, image: &str) -> Option<&'a [String]> {
    let wanted = ImageName::parse(image);
    node.status()
        .images
        .items()
        .iter()
        .map(|listed| listed.names.items())
        .find(|names| names.iter().any(|name| ImageName::parse(name) == wanted))
}

/// Returns a tagged name on the node that has the image's basename, and if possible its tag too.
fn similar_name_on<'a>(node: &'a Node, image: &str) -> Option<&'a String> {
    let wanted = ImageName::parse(image);
    node.status()
        .images
        .items()
        .iter()
        .flat_map(|listed| listed.names.items())
        .filter(|name| digest(name).is_none() && ImageName::parse(name).basename() == wanted.basename())
        .min_by_key(|name| ImageName::parse(name).version != wanted.version)
}

fn digest(reference: &str) -> Option<&str> {
    reference.split_once('@').map(|(_name, digest)| digest)
}

/// Returns the hash in the ID of the image that a container runs.
fn build_id<'a>(container: &Container<'a>) -> Option<&'a str> {
    container.status.image_id.rsplit_once("sha256:").map(|(_name, hash)| hash)
}
