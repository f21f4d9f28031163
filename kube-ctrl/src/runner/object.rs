//! The [`Kind`] trait, and the wrappers in which actions carry objects of any kind.

use super::{Key, unknown_fields};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::{
    admissionregistration::v1 as admission, apps::v1 as apps, autoscaling::v2 as autoscaling,
    batch::v1 as batch, certificates::v1 as certificates, coordination::v1 as coordination, core::v1 as core,
    discovery::v1 as discovery, flowcontrol::v1 as flowcontrol, networking::v1 as networking,
    node::v1 as node, policy::v1 as policy, rbac::v1 as rbac, resource::v1 as resource,
    scheduling::v1 as scheduling, storage::v1 as storage,
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1 as extensions;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1 as aggregation;
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope};
use kube::api::{Api, ApiResource};
use kube::{Client, Resource};
use kube_api_values::json::escape_html;
use serde::{Serialize, de::DeserializeOwned};
use std::any::{Any, TypeId};
use std::fmt::{self, Debug};
use std::sync::Arc;

/// A Kubernetes kind that informers can cache and controllers can write as a typed object.
///
/// Every built-in kind implements it. For a custom resource (CRD), implement it by providing the kind's API:
///
/// ```
/// # use kube_ctrl::runner::Kind;
/// # use kube::{Api, Client, api::ObjectMeta};
/// # use serde::{Deserialize, Serialize};
/// # use std::borrow::Cow;
/// #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
/// struct Widget {
///     metadata: ObjectMeta,
/// }
/// # impl kube::Resource for Widget {
/// #     type DynamicType = ();
/// #     type Scope = k8s_openapi::NamespaceResourceScope;
/// #     fn kind(_: &()) -> Cow<'_, str> { "Widget".into() }
/// #     fn group(_: &()) -> Cow<'_, str> { "example.com".into() }
/// #     fn version(_: &()) -> Cow<'_, str> { "v1".into() }
/// #     fn plural(_: &()) -> Cow<'_, str> { "widgets".into() }
/// #     fn meta(&self) -> &ObjectMeta { &self.metadata }
/// #     fn meta_mut(&mut self) -> &mut ObjectMeta { &mut self.metadata }
/// # }
///
/// impl Kind for Widget {
///     fn api(client: Client, namespace: &str) -> Api<Self> {
///         Api::namespaced(client, namespace)
///     }
/// }
///
/// let object = Widget::default().into_object();
/// assert_eq!(object.get::<Widget>(), Some(&Widget::default()));
/// ```
pub trait Kind:
    Resource<DynamicType = ()> + Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// Returns the `Api` for this kind in a namespace. Cluster-scoped kinds ignore the namespace.
    fn api(client: Client, namespace: &str) -> Api<Self>;

    /// Wraps the object for use in an action.
    fn into_object(self) -> Object {
        Object::Other(OtherKindObject(Arc::new(self)))
    }
}

impl<K: Kind> From<K> for Object {
    fn from(object: K) -> Self {
        object.into_object()
    }
}

/// A type-erased API object.
trait DynObject: Debug + Send + Sync {
    fn as_any(&self) -> &dyn Any;
    fn equals(&self, other: &dyn Any) -> bool;
    fn target(&self) -> Target;
    fn json(&self) -> serde_json::Result<Vec<u8>>;
}

impl<K: Kind> DynObject for K {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref::<K>() == Some(self)
    }

    fn target(&self) -> Target {
        Target::of(self)
    }

    fn json(&self) -> serde_json::Result<Vec<u8>> {
        to_json(self)
    }
}

/// Serializes an object with the unknown fields that were preserved when it was decoded.
pub(super) fn to_json<K: Kind>(object: &K) -> serde_json::Result<Vec<u8>> {
    let json = unknown_fields::restore_in_json(&K::group(&()), serde_json::to_vec(object)?)?;

    // Upstream stores the `data` of a ControllerRevision as sent, and compares it with Go's encoding.
    let is_revision = TypeId::of::<K>() == TypeId::of::<apps::ControllerRevision>();
    Ok(if is_revision { escape_html(&json).into_owned() } else { json })
}

/// An object of a kind without its own variant in [`Object`]. [`Object::get`] downcasts it.
#[derive(Clone)]
pub struct OtherKindObject(Arc<dyn DynObject>);

// The wrapped object is immutable, so a panic cannot leave it inconsistent.
impl std::panic::UnwindSafe for OtherKindObject {}
impl std::panic::RefUnwindSafe for OtherKindObject {}

impl Debug for OtherKindObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl PartialEq for OtherKindObject {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(other.0.as_any())
    }
}

impl Object {
    /// Downcasts to kind `K`, or returns `None` if the object has another kind.
    pub fn get<K: Kind>(&self) -> Option<&K> {
        self.erased().as_any().downcast_ref()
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

/// Creates a namespaced or cluster-wide `Api`, depending on the kind's scope.
pub(crate) fn scoped<K, S: ScopedApi<K>>(client: Client, namespace: &str) -> Api<K> {
    S::api(client, namespace)
}

pub(crate) trait ScopedApi<K> {
    fn api(client: Client, namespace: &str) -> Api<K>;
}

impl<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>> ScopedApi<K> for NamespaceResourceScope {
    fn api(client: Client, namespace: &str) -> Api<K> {
        if namespace.is_empty() { Api::all(client) } else { Api::namespaced(client, namespace) }
    }
}

impl<K: Resource<DynamicType = ()>> ScopedApi<K> for ClusterResourceScope {
    fn api(client: Client, _: &str) -> Api<K> {
        Api::all(client)
    }
}

macro_rules! kinds {
    ($($module:ident :: $kind:ident),* ; $($other_module:ident :: $other:ident),* $(,)?) => {
        /// An API object of any kind, as carried by create and update actions.
        #[derive(Clone, Debug, PartialEq)]
        #[non_exhaustive]
        pub enum Object {
            $(#[doc = concat!("A `", stringify!($kind), "`.")] $kind(Box<$module::$kind>),)*
            /// An object of any other kind.
            Other(OtherKindObject),
        }

        impl Object {
            fn erased(&self) -> &dyn DynObject {
                match self {
                    $(Self::$kind(object) => object.as_ref(),)*
                    Self::Other(object) => object.0.as_ref(),
                }
            }
        }

        $(
            impl Kind for $module::$kind {
                fn api(client: Client, namespace: &str) -> Api<Self> {
                    scoped::<Self, <Self as k8s_openapi::Resource>::Scope>(client, namespace)
                }

                fn into_object(self) -> Object {
                    Object::$kind(Box::new(self))
                }
            }
        )*

        $(
            impl Kind for $other_module::$other {
                fn api(client: Client, namespace: &str) -> Api<Self> {
                    scoped::<Self, <Self as k8s_openapi::Resource>::Scope>(client, namespace)
                }
            }
        )*
    };
}

kinds!(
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
    resource::ResourceClaimTemplate;
    admission::MutatingWebhookConfiguration,
    admission::ValidatingAdmissionPolicy,
    admission::ValidatingAdmissionPolicyBinding,
    admission::ValidatingWebhookConfiguration,
    aggregation::APIService,
    apps::ControllerRevision,
    apps::DaemonSet,
    apps::StatefulSet,
    autoscaling::HorizontalPodAutoscaler,
    batch::CronJob,
    batch::Job,
    certificates::CertificateSigningRequest,
    core::Event,
    core::LimitRange,
    core::PodTemplate,
    core::ReplicationController,
    core::ResourceQuota,
    core::Secret,
    extensions::CustomResourceDefinition,
    flowcontrol::FlowSchema,
    flowcontrol::PriorityLevelConfiguration,
    networking::IPAddress,
    networking::Ingress,
    networking::IngressClass,
    networking::NetworkPolicy,
    networking::ServiceCIDR,
    node::RuntimeClass,
    policy::PodDisruptionBudget,
    rbac::ClusterRole,
    rbac::ClusterRoleBinding,
    rbac::Role,
    rbac::RoleBinding,
    resource::DeviceClass,
    resource::ResourceSlice,
    scheduling::PriorityClass,
    storage::CSIDriver,
    storage::CSINode,
    storage::CSIStorageCapacity,
    storage::StorageClass,
    storage::VolumeAttachment,
    storage::VolumeAttributesClass,
);

k8s_openapi::k8s_if_ge_1_37! {
    macro_rules! later_kinds {
        ($($kind:ty),*) => {$(
            impl Kind for $kind {
                fn api(client: Client, namespace: &str) -> Api<Self> {
                    scoped::<Self, <Self as k8s_openapi::Resource>::Scope>(client, namespace)
                }
            }
        )*};
    }
    later_kinds!(
        admission::MutatingAdmissionPolicy,
        admission::MutatingAdmissionPolicyBinding,
        certificates::ClusterTrustBundle,
        certificates::PodCertificateRequest,
        k8s_openapi::api::storagemigration::v1::StorageVersionMigration,
        resource::DeviceTaintRule
    );
}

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
    pub fn of<K: Kind>(object: &K) -> Self {
        let uid = object.meta().uid.clone().unwrap_or_default();
        Self { resource: ApiResource::erase::<K>(&()), key: Key::of(object), uid }
    }
}

/// Builds the `ObjectReference` by which an event refers to an object.
pub fn reference<K: Kind>(object: &K) -> ObjectReference {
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
pub fn controller_reference<K: Kind>(owner: &K) -> OwnerReference {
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

/// Returns the object's controller ownerReference, if any.
pub fn controller_of<K: Resource>(object: &K) -> Option<&OwnerReference> {
    object.meta().owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))
}
