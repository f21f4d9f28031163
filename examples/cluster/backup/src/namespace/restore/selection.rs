//! Decides which saved objects are not restored.

use kube::ResourceExt;

use super::kind::Kind;
use super::source::{Source, SourceObject, items};

const ENDPOINTS_MANAGER: &str = "endpoints.kubernetes.io/managed-by";
const SLICE_MANAGER: &str = "endpointslice.kubernetes.io/managed-by";
const SLICE_CONTROLLERS: [&str; 2] =
    ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];

/// The reason why an object is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Omission {
    /// The cluster or the object's controller creates it again, if it is still needed.
    Regenerated,
    /// It, or each of its owners, was being deleted.
    Terminating,
    /// It is a bare pod that had finished, or belongs to one.
    Finished,
}

/// Returns the omission, if any, of each object.
pub(super) fn omissions(source: &Source) -> Vec<Option<Omission>> {
    let mut omissions: Vec<_> = source.objects.iter().map(|saved| own_omission(source, saved)).collect();

    // An object goes with its owners, as the garbage collector would have it.
    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for index in 0..omissions.len() {
            if omissions[index].is_none() {
                omissions[index] = inherited_omission(source, index, &omissions);
                has_changed |= omissions[index].is_some();
            }
        }
    }

    // A workload must not find its PVC missing, or it may get an empty one.
    for (index, claim) in source.of_kind(Kind::Claim) {
        let mut users = source.objects.iter().zip(&omissions);
        if omissions[index].is_some()
            && users.any(|(user, omission)| omission.is_none() && user.mounts(claim.name()))
        {
            omissions[index] = None;
        }
    }
    omissions
}

fn own_omission(source: &Source, saved: &SourceObject) -> Option<Omission> {
    if is_regenerated(source, saved) {
        return Some(Omission::Regenerated);
    }
    if saved.kind != Kind::Namespace && saved.object.metadata.deletion_timestamp.is_some() {
        return Some(Omission::Terminating);
    }

    let has_ended = matches!(saved.at("/status/phase").as_str(), Some("Succeeded" | "Failed"));
    (saved.kind == Kind::Pod && has_ended).then_some(Omission::Finished)
}

fn is_regenerated(source: &Source, saved: &SourceObject) -> bool {
    let label = |key| saved.object.labels().get(key).map(String::as_str);

    match saved.kind {
        Kind::Transient => true,
        Kind::Pod => saved.controller().is_some(),
        Kind::Claim => is_ephemeral(source, saved),
        Kind::ConfigMap => saved.name() == "kube-root-ca.crt",
        Kind::EndpointSlice => label(SLICE_MANAGER).is_some_and(|name| SLICE_CONTROLLERS.contains(&name)),
        Kind::Endpoints => match source
            .of_kind(Kind::Service)
            .find(|(_, service)| service.name() == saved.name())
        {
            Some((_, service)) => service.at("/spec/selector").as_object().is_some_and(|map| !map.is_empty()),
            None => label(ENDPOINTS_MANAGER) == Some("endpoint-controller"),
        },
        _ => false,
    }
}

/// Whether a PVC was generated for a pod's ephemeral volume.
fn is_ephemeral(source: &Source, claim: &SourceObject) -> bool {
    let Some(owner) = claim.controlling_pod().and_then(|owner| source.find(owner)) else { return false };
    let pod = &source.objects[owner];

    let Some(name) = claim.name().strip_prefix(&format!("{}-", pod.name())) else { return false };
    items(pod.at("/spec/volumes"))
        .iter()
        .any(|volume| volume["name"] == name && volume["ephemeral"].is_object())
}

/// Returns the omission of an object's owners, if all of them are omitted.
fn inherited_omission(source: &Source, index: usize, omissions: &[Option<Omission>]) -> Option<Omission> {
    let mut inherited = None;
    for reference in source.objects[index].object.owner_references() {
        let owner = source.find(reference)?;
        if source.objects[owner].object.finalizers().iter().any(|finalizer| finalizer == "orphan") {
            return None;
        }
        inherited = Some(omissions[owner]?);
    }
    inherited
}
