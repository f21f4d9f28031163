//! Extended resources backed by DRA: on a node that does not advertise a requested resource, the scheduler
//! allocates devices of the resource's DeviceClass, through a ResourceClaim that it creates for the pod.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Container, ContainerExtendedResourceRequest, PodExtendedResourceClaimStatus,
};
use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::resources::value;
use crate::snapshot::{EXTENDED_CLAIM_ANNOTATION, Snapshot, extended_claim_owner};

/// How much of a pod's name and UID go into the name of its claim, which may have 253 characters.
const NAME_PREFIX_LENGTH: usize = 200;
const UID_SUFFIX_LENGTH: usize = 8;

/// Returns the pod's extended resources that a DeviceClass provides, each with the class's name.
fn from_classes<'a>(snapshot: &'a Snapshot, pod: &'a PodInfo) -> impl Iterator<Item = (&'a str, &'a str)> {
    pod.requests
        .extended
        .iter()
        .filter_map(|(name, _)| Some((&**name, snapshot.class_of_extended_resource(name)?)))
}

/// Whether a DeviceClass provides any of the pod's extended resources.
pub(super) fn uses_classes(snapshot: &Snapshot, pod: &PodInfo) -> bool {
    from_classes(snapshot, pod).next().is_some()
}

/// Returns the name of the pod's claim. Upstream generates a random one; with a fixed name, an attempt that is
/// repeated before the first claim is observed cannot create a second.
fn claim_name(pod: &PodInfo) -> String {
    let prefix = pod.name().get(..NAME_PREFIX_LENGTH).unwrap_or(pod.name()).trim_end_matches('.');
    let suffix: String =
        pod.uid.chars().rev().filter(char::is_ascii_alphanumeric).take(UID_SUFFIX_LENGTH).collect();
    format!("{prefix}-extended-resources-{}", suffix.to_ascii_lowercase())
}

/// Returns the `namespace/name` key of the pod's claim, or `None` if the pod requests no extended resources.
pub(super) fn claim_key_of(pod: &PodInfo) -> Option<String> {
    if pod.requests.extended.is_empty() {
        return None;
    }
    Some(format!("{}/{}", pod.namespace(), claim_name(pod)))
}

/// Returns the claim that an earlier, failed attempt to bind the pod has left behind.
pub(super) fn stale_claim<'a>(snapshot: &'a Snapshot, pod: &PodInfo) -> Option<&'a Arc<ResourceClaim>> {
    let claim = snapshot.devices().claim(&claim_key_of(pod)?)?;
    let (_, owner_uid) = extended_claim_owner(claim)?;
    if owner_uid == &*pod.uid { Some(claim) } else { None }
}

/// The ResourceClaim for a pod's extended resources on one node, and the pod status that refers to it.
#[derive(Debug)]
pub(super) struct ExtendedResourceClaim {
    pub(super) claim: ResourceClaim,
    pub(super) status: PodExtendedResourceClaimStatus,
}

impl ExtendedResourceClaim {
    /// Returns `None` if the node advertises all the resources itself.
    pub(super) fn for_node(snapshot: &Snapshot, pod: &PodInfo, node: &NodeInfo) -> Option<Self> {
        let mut requests = DeviceRequests::default();
        for (resource, class) in from_classes(snapshot, pod) {
            if node.allocatable.get(resource) == 0 {
                requests.add_resource(&container_needs(pod, resource), resource, class);
            }
        }
        if requests.mappings.is_empty() {
            return None;
        }

        let devices = DeviceClaim {
            requests: Some(requests.by_name.into_values().collect()),
            ..DeviceClaim::default()
        };
        let spec = ResourceClaimSpec { devices: Some(devices) };
        #[allow(
            clippy::useless_conversion,
            reason = "only some versions of k8s-openapi have an optional `spec`"
        )]
        let claim = ResourceClaim { metadata: claim_metadata(pod), spec: spec.into(), status: None };
        let status = PodExtendedResourceClaimStatus {
            resource_claim_name: claim_name(pod),
            request_mappings: requests.mappings,
        };
        Some(Self { claim, status })
    }
}

fn claim_metadata(pod: &PodInfo) -> ObjectMeta {
    ObjectMeta {
        annotations: Some([(EXTENDED_CLAIM_ANNOTATION.to_owned(), "true".to_owned())].into()),
        ..pod.dependent_metadata(claim_name(pod))
    }
}

/// The number of devices of one resource that a container requests.
struct ContainerNeed<'a> {
    container: &'a str,
    /// Upstream's name for a request of this container and resource.
    request: String,
    count: i64,
    /// Whether this is an init container that ends before the next container starts.
    is_short_lived: bool,
}

/// Returns the containers that request a resource, in the order in which they start.
fn container_needs<'a>(pod: &'a PodInfo, resource: &str) -> Vec<ContainerNeed<'a>> {
    let Some(spec) = pod.spec() else { return Vec::new() };
    let init = spec.init_containers.as_deref().unwrap_or_default();

    let mut needs = Vec::new();
    for (index, container) in init.iter().chain(&spec.containers).enumerate() {
        let Some((position, count)) = find_request(container, resource) else { continue };
        needs.push(ContainerNeed {
            container: &container.name,
            request: format!("container-{index}-request-{position}"),
            count,
            is_short_lived: index < init.len() && container.restart_policy.as_deref() != Some("Always"),
        });
    }
    needs
}

/// Returns the position of a resource among a container's requests, and its amount if that is positive.
fn find_request(container: &Container, resource: &str) -> Option<(usize, i64)> {
    let requests = container.resources.as_ref()?.requests.as_ref()?;
    let position = requests.keys().position(|name| name == resource)?;
    let count = value(&requests.get(resource)?.0).ok().filter(|count| *count > 0)?;
    Some((position, count))
}

/// A claim's requests, and the containers that use them.
#[derive(Default)]
struct DeviceRequests {
    by_name: BTreeMap<String, DeviceRequest>,
    mappings: Vec<ContainerExtendedResourceRequest>,
}

impl DeviceRequests {
    /// Gives each long-lived container its own devices. An init container borrows those of containers that start after
    /// it, and all init containers share one further request for the largest shortfall.
    fn add_resource(&mut self, needs: &[ContainerNeed<'_>], resource: &str, class: &str) {
        for need in needs.iter().filter(|need| !need.is_short_lived) {
            self.add_request(&need.request, class, need.count);
            self.add_mapping(need.container, resource, &need.request);
        }

        let mut shortfalls = Vec::new();
        for (index, need) in needs.iter().enumerate().filter(|(_, need)| need.is_short_lived) {
            let mut missing = need.count;
            for lender in needs[index..].iter().filter(|later| !later.is_short_lived) {
                if missing <= 0 {
                    break;
                }
                self.add_mapping(need.container, resource, &lender.request);
                missing -= lender.count;
            }
            if missing > 0 {
                shortfalls.push((need, missing));
            }
        }

        // Of equal shortfalls, the first names the request.
        let Some((largest, count)) = shortfalls.iter().rev().max_by_key(|(_, missing)| *missing) else {
            return;
        };
        self.add_request(&largest.request, class, *count);
        for (need, _) in &shortfalls {
            self.add_mapping(need.container, resource, &largest.request);
        }
    }

    fn add_request(&mut self, name: &str, class: &str, count: i64) {
        let exactly = ExactDeviceRequest {
            device_class_name: class.to_owned(),
            allocation_mode: Some("ExactCount".to_owned()),
            count: Some(count),
            ..ExactDeviceRequest::default()
        };
        let request = DeviceRequest { name: name.to_owned(), exactly: Some(exactly), first_available: None };
        self.by_name.insert(name.to_owned(), request);
    }

    fn add_mapping(&mut self, container: &str, resource: &str, request: &str) {
        self.mappings.push(ContainerExtendedResourceRequest {
            container_name: container.to_owned(),
            resource_name: resource.to_owned(),
            request_name: request.to_owned(),
        });
    }
}
