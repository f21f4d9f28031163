//! The saved objects of a namespace, with their owners resolved.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::{
    ConfigMap, LimitRange, Namespace, PersistentVolume, PersistentVolumeClaim, ResourceQuota, Secret,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;
use kube::api::{ApiResource, DynamicObject, ObjectMeta};
use kube_ctrl::localpath::VolumeRecord;
use serde_json::{Value, json};

use super::kind::Kind;
use crate::namespace::{NamespaceContents, UnreadableObject};

/// The index of the Namespace among a [`Source`]'s objects.
pub(super) const NAMESPACE_INDEX: usize = 0;

/// A saved namespace. The other modules refer to its objects by their index.
#[derive(Debug)]
pub(super) struct Source {
    /// The name that the namespace had.
    pub(super) name: String,
    /// The Namespace itself, and then its objects.
    pub(super) objects: Vec<SourceObject>,
    pub(super) volumes: Vec<PersistentVolume>,
    /// The unreadable objects that have no placeholder among `objects`.
    pub(super) unreadable: Vec<UnreadableObject>,
    by_uid: HashMap<String, usize>,
}

/// An object as it was saved. It stays JSON, since a type would drop the fields of a newer Kubernetes version.
#[derive(Debug)]
pub(super) struct SourceObject {
    pub(super) kind: Kind,
    pub(super) resource: ApiResource,
    pub(super) object: DynamicObject,
    /// The cause, if this is only the placeholder of an unreadable object that others may need.
    pub(super) unreadable: Option<String>,
}

impl Source {
    pub(super) fn new(contents: &NamespaceContents) -> Self {
        let Namespace { metadata, spec, .. } = contents.namespace.clone();
        let namespace = json!({"spec": spec.unwrap_or_default()});

        let mut objects =
            vec![SourceObject::built_in(ApiResource::erase::<Namespace>(&()), metadata, namespace)];
        for saved in &contents.objects {
            objects.push(SourceObject::new(saved.resource.clone(), saved.object.clone()));
        }

        // A StatefulSet would replace an unreadable PVC with an empty one.
        if !contents.unreadable.is_empty() {
            for volume in &contents.volumes {
                if let Some(claim) = missing_claim(volume, &objects) {
                    objects.push(claim);
                }
            }
        }

        let mut unreadable = Vec::new();
        for object in &contents.unreadable {
            match placeholder(object) {
                Some(placeholder) if !is_derived(&placeholder, &objects) => objects.push(placeholder),
                _ => unreadable.push(object.clone()),
            }
        }

        let uids = objects.iter().enumerate().filter_map(|(index, saved)| Some((saved.object.uid()?, index)));
        let by_uid = uids.collect();
        Self {
            name: contents.namespace.name_any(),
            objects,
            volumes: contents.volumes.clone(),
            unreadable,
            by_uid,
        }
    }

    /// Returns the index of an owner, unless it is cluster-scoped or was already gone.
    pub(super) fn find(&self, owner: &OwnerReference) -> Option<usize> {
        self.by_uid.get(&owner.uid).copied()
    }

    /// Returns the indexes of an object's saved owners.
    pub(super) fn owners(&self, index: usize) -> impl Iterator<Item = usize> {
        self.objects[index].object.owner_references().iter().filter_map(|owner| self.find(owner))
    }

    pub(super) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (usize, &SourceObject)> {
        self.objects.iter().enumerate().filter(move |(_, saved)| saved.kind == kind)
    }
}

impl SourceObject {
    fn new(resource: ApiResource, object: DynamicObject) -> Self {
        Self { kind: Kind::of(&resource), resource, object, unreadable: None }
    }

    fn built_in(resource: ApiResource, metadata: ObjectMeta, data: Value) -> Self {
        let object = DynamicObject { metadata, data, ..DynamicObject::new("", &resource) };
        Self::new(resource, object)
    }

    pub(super) fn name(&self) -> &str {
        self.object.metadata.name.as_deref().unwrap_or_default()
    }

    /// Returns its kind and name, for the report.
    pub(super) fn title(&self) -> String {
        format!("{} {}", self.resource.kind, self.name())
    }

    /// Returns the value at a JSON pointer outside the metadata, or null.
    pub(super) fn at(&self, pointer: &str) -> &Value {
        self.object.data.pointer(pointer).unwrap_or(&Value::Null)
    }

    pub(super) fn controller(&self) -> Option<&OwnerReference> {
        self.object.owner_references().iter().find(|owner| owner.controller == Some(true))
    }

    /// Returns the pod that controls it. The volume of such a PVC is erased with it.
    pub(super) fn controlling_pod(&self) -> Option<&OwnerReference> {
        self.controller().filter(|owner| owner.api_version == "v1" && owner.kind == "Pod")
    }

    /// Whether its pods mount any PVC.
    pub(super) fn mounts_claims(&self) -> bool {
        let Some(pod_spec) = self.kind.pod_spec() else { return false };
        let names_claim = items(&self.at(pod_spec)["volumes"])
            .iter()
            .any(|volume| volume["persistentVolumeClaim"].is_object());
        names_claim || !items(self.at("/spec/volumeClaimTemplates")).is_empty()
    }

    /// Whether its pods mount the PVC of this name.
    pub(super) fn mounts(&self, claim: &str) -> bool {
        let Some(pod_spec) = self.kind.pod_spec() else { return false };
        let volumes = items(&self.at(pod_spec)["volumes"]);
        if volumes.iter().any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim) {
            return true;
        }

        items(self.at("/spec/volumeClaimTemplates")).iter().any(|template| {
            let template = template["metadata"]["name"].as_str().unwrap_or_default();
            let ordinal = claim.strip_prefix(&format!("{template}-{}-", self.name()));
            ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
        })
    }
}

/// Returns the items of a JSON array, and none for any other value.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the items of the JSON array at a pointer, and none for any other value.
pub(super) fn items_mut<'a>(value: &'a mut Value, pointer: &str) -> &'a mut [Value] {
    value.pointer_mut(pointer).and_then(Value::as_array_mut).map_or(&mut [], Vec::as_mut_slice)
}

/// Removes fields from the JSON object at a pointer, if there is one.
pub(super) fn remove_fields(value: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(Value::Object(object)) = value.pointer_mut(pointer) {
        object.retain(|key, _| !fields.contains(&key.as_str()));
    }
}

/// Sets a field of the JSON object at a pointer, if there is one.
pub(super) fn set_field(value: &mut Value, pointer: &str, field: &str, new: Value) {
    if let Some(Value::Object(object)) = value.pointer_mut(pointer) {
        object.insert(field.to_owned(), new);
    }
}

/// Returns a PVC for a bound PV whose own is not among the objects.
fn missing_claim(volume: &PersistentVolume, objects: &[SourceObject]) -> Option<SourceObject> {
    let record = VolumeRecord::of(volume);
    let is_bound = volume.status.as_ref()?.phase.as_deref() == Some("Bound");
    if !is_bound || objects.iter().any(|saved| saved.kind == Kind::Claim && saved.name() == record.claim) {
        return None;
    }

    let PersistentVolumeClaim { mut metadata, spec, .. } = record.to_claim(&volume.name_any());
    metadata.uid = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.clone());
    let resource = ApiResource::erase::<PersistentVolumeClaim>(&());
    Some(SourceObject::built_in(resource, metadata, json!({"spec": spec})))
}

/// Returns an empty object for an unreadable one, if its kind holds state or restricts pods.
fn placeholder(unreadable: &UnreadableObject) -> Option<SourceObject> {
    let (resource, name) = unreadable.name.split_once('/')?;
    let resource = match resource {
        "configmaps" => ApiResource::erase::<ConfigMap>(&()),
        "limitranges" => ApiResource::erase::<LimitRange>(&()),
        "networkpolicies.networking.k8s.io" => ApiResource::erase::<NetworkPolicy>(&()),
        "persistentvolumeclaims" => ApiResource::erase::<PersistentVolumeClaim>(&()),
        "resourcequotas" => ApiResource::erase::<ResourceQuota>(&()),
        "secrets" => ApiResource::erase::<Secret>(&()),
        _ => return None,
    };

    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    let empty = SourceObject::built_in(resource, metadata, json!({}));
    Some(SourceObject { unreadable: Some(unreadable.cause.clone()), ..empty })
}

/// Whether a placeholder is for a PVC that has been derived from its PV.
fn is_derived(placeholder: &SourceObject, objects: &[SourceObject]) -> bool {
    placeholder.kind == Kind::Claim
        && objects.iter().any(|saved| saved.kind == Kind::Claim && saved.name() == placeholder.name())
}
