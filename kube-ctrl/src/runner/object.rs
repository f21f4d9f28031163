//! The wrappers in which actions carry objects of any kind, and references to objects.

use super::{Key, request_body};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::{
    apps::v1 as apps, coordination::v1 as coordination, core::v1 as core, discovery::v1 as discovery,
    resource::v1 as resource,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Resource;
use kube::api::ApiResource;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::any::Any;
use std::fmt::{self, Debug};
use std::sync::Arc;

/// The types that a controller can watch and write: every [`kube::Resource`] with serde whose kind is known at
/// compile time.
///
/// There is nothing to implement. It covers the kinds of `k8s-openapi` and every type that derives kube's
/// `CustomResource`. Watching a `PartialObjectMeta<K>` caches only the metadata of the kind `K`, and such an
/// object can be patched, but not written whole.
pub trait TypedResource:
    Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

impl<K> TypedResource for K where
    K: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

impl<K: TypedResource> From<K> for Object {
    fn from(object: K) -> Self {
        Self::from_erased(Box::new(object))
    }
}

/// A type-erased API object.
trait DynObject: Any + Debug + Send + Sync {
    fn target(&self) -> Target;
    fn json(&self) -> serde_json::Result<Vec<u8>>;
}

impl<K: TypedResource> DynObject for K {
    fn target(&self) -> Target {
        Target::of(self)
    }

    fn json(&self) -> serde_json::Result<Vec<u8>> {
        // The server would take the missing fields for removed ones.
        if K::metadata_api() {
            return Err(serde::ser::Error::custom("it has only the metadata, so change it with a patch"));
        }
        request_body::to_json(self)
    }
}

/// An object of a kind without its own variant in [`Object`]. [`Object::get`] downcasts it. Two are equal if their
/// JSON is.
#[derive(Clone)]
pub struct OtherKindObject(Arc<dyn DynObject>);

// The wrapped object is immutable, so a panic cannot leave it inconsistent.
impl std::panic::UnwindSafe for OtherKindObject {}
impl std::panic::RefUnwindSafe for OtherKindObject {}

impl OtherKindObject {
    fn to_value(&self) -> Option<Value> {
        serde_json::from_slice(&self.0.json().ok()?).ok()
    }
}

impl Debug for OtherKindObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl PartialEq for OtherKindObject {
    // `CustomResource` does not derive `PartialEq`, so the types' own comparison is not available.
    fn eq(&self, other: &Self) -> bool {
        self.to_value().is_some_and(|value| Some(value) == other.to_value())
    }
}

impl Object {
    /// Downcasts to kind `K`, or returns `None` if the object has another kind.
    pub fn get<K: TypedResource>(&self) -> Option<&K> {
        (self.erased() as &dyn Any).downcast_ref()
    }

    /// Returns the resource, key and UID that identify the object.
    pub(crate) fn target(&self) -> Target {
        self.erased().target()
    }

    /// Serializes the object as a request body.
    pub(crate) fn json(&self) -> serde_json::Result<Vec<u8>> {
        self.erased().json()
    }
}

macro_rules! object_variants {
    ($($module:ident :: $kind:ident),* $(,)?) => {
        /// An API object of any kind, as carried by actions. Any [`TypedResource`] converts with `into()`.
        #[derive(Clone, Debug, PartialEq)]
        #[non_exhaustive]
        pub enum Object {
            $(#[doc = concat!("A `", stringify!($kind), "`.")] $kind(Box<$module::$kind>),)*
            /// An object of any other kind.
            Other(OtherKindObject),
        }

        impl Object {
            fn from_erased(object: Box<dyn DynObject>) -> Self {
                $(if (&*object as &dyn Any).is::<$module::$kind>() {
                    return Self::$kind((object as Box<dyn Any>).downcast().expect("the type was checked"));
                })*
                Self::Other(OtherKindObject(object.into()))
            }

            fn erased(&self) -> &dyn DynObject {
                match self {
                    $(Self::$kind(object) => object.as_ref(),)*
                    Self::Other(object) => object.0.as_ref(),
                }
            }
        }
    };
}

object_variants!(
    core::Pod,
    core::Node,
    core::Namespace,
    core::ServiceAccount,
    core::ConfigMap,
    core::Endpoints,
    core::Service,
    core::PersistentVolume,
    core::PersistentVolumeClaim,
    apps::ReplicaSet,
    apps::Deployment,
    discovery::EndpointSlice,
    coordination::Lease,
    resource::ResourceClaim,
    resource::ResourceClaimTemplate,
);

/// Identifies an object of any kind, for deletes and patches.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The object's API resource.
    pub resource: ApiResource,
    /// The object's namespace (empty if cluster-scoped) and name.
    pub key: Key,
    /// The object's UID, or empty to match any object with that name.
    pub uid: String,
}

impl Target {
    /// Identifies this object by its resource, key and UID.
    pub fn of<K: TypedResource>(object: &K) -> Self {
        let uid = object.meta().uid.clone().unwrap_or_default();
        Self { resource: ApiResource::erase::<K>(&()), key: Key::of(object), uid }
    }
}

/// Builds the `ObjectReference` by which an event refers to an object.
pub fn reference<K: TypedResource>(object: &K) -> ObjectReference {
    let meta = object.meta();
    ObjectReference {
        api_version: Some(K::api_version(&()).into_owned()),
        kind: Some(K::kind(&()).into_owned()),
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        ..ObjectReference::default()
    }
}

/// Builds a controller ownerReference to `owner`, with `blockOwnerDeletion` set.
pub fn controller_reference<K: TypedResource>(owner: &K) -> OwnerReference {
    let meta = owner.meta();
    OwnerReference {
        api_version: K::api_version(&()).into_owned(),
        kind: K::kind(&()).into_owned(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Builds the metadata of an object that `owner` controls: the owner's name and namespace, and a
/// [`controller_reference`] to it. The garbage collector deletes such an object with its owner.
pub fn owned_metadata<K: TypedResource>(owner: &K) -> ObjectMeta {
    ObjectMeta {
        name: owner.meta().name.clone(),
        namespace: owner.meta().namespace.clone(),
        owner_references: Some(vec![controller_reference(owner)]),
        ..ObjectMeta::default()
    }
}

/// Returns the object's controller ownerReference, if any.
pub fn controller_of<K: Resource>(object: &K) -> Option<&OwnerReference> {
    object.meta().owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_only_object_is_never_a_request_body() {
        let object =
            Object::from(kube::api::PartialObjectMeta::<k8s_openapi::api::core::v1::ConfigMap>::default());
        assert!(object.json().is_err_and(|error| error.to_string().contains("only the metadata")));
    }
}
