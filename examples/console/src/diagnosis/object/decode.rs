//! Decodes an object's JSON into the type of its kind.

use std::fmt;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{
    ConfigMap, Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController,
    Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::RoleBinding;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ObjectMeta;
use kube_api_values::json::text;
use kube_ctrl_json::from_value;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::gateway_api::{Gateway, GatewayRoute};
use super::{GenericObject, Metadata, RedactedSecret, Workload};
use crate::diagnosis::Link;
use crate::diagnosis::kind::{self, Kind};

/// A type that stands for exactly one kind, so that a query can be made from the type alone.
pub(crate) trait TypedObject: Metadata + DeserializeOwned + 'static {
    const KIND: Kind;

    /// Returns `None` if the object is of another kind.
    fn from_object(object: &Object) -> Option<&Self>;
}

/// Defines [`Object`] from a table of its variants, and implements the traits that follow from the table.
macro_rules! typed_objects {
    ($($variant:ident($type:ty) = $kind:path,)*) => {
        /// A decoded object of any kind.
        #[derive(Debug)]
        pub(crate) enum Object {
            $($variant(Box<$type>),)*
            Route(Box<GatewayRoute>),
            Workload(Box<Workload>),
            Generic(Box<GenericObject>),
        }

        impl Object {
            fn try_decode(kind: Option<Kind>, json: &Value) -> serde_json::Result<Self> {
                Ok(match kind {
                    $(Some($kind) => Self::$variant(Box::new(from_value(json)?)),)*
                    Some(kind::HTTP_ROUTE | kind::GRPC_ROUTE) => Self::Route(Box::new(from_value(json)?)),
                    Some(kind::DAEMON_SET) => decode_workload::<DaemonSet>(json)?,
                    Some(kind::DEPLOYMENT) => decode_workload::<Deployment>(json)?,
                    Some(kind::REPLICA_SET) => decode_workload::<ReplicaSet>(json)?,
                    Some(kind::REPLICATION_CONTROLLER) => decode_workload::<ReplicationController>(json)?,
                    Some(kind::STATEFUL_SET) => decode_workload::<StatefulSet>(json)?,
                    _ => Self::Generic(Box::new(GenericObject::decode(json)?)),
                })
            }

            fn as_metadata(&self) -> &dyn Metadata {
                match self {
                    $(Self::$variant(object) => &**object,)*
                    Self::Route(route) => &**route,
                    Self::Workload(workload) => &**workload,
                    Self::Generic(object) => &**object,
                }
            }
        }

        $(
            impl TypedObject for $type {
                const KIND: Kind = $kind;

                fn from_object(object: &Object) -> Option<&Self> {
                    match object {
                        Object::$variant(typed) => Some(&**typed),
                        _ => None,
                    }
                }
            }

            impl Metadata for $type {
                fn group(&self) -> &str {
                    Self::KIND.group
                }

                fn kind(&self) -> &str {
                    Self::KIND.name
                }

                fn metadata(&self) -> &ObjectMeta {
                    &self.metadata
                }
            }
        )*
    };
}

typed_objects! {
    Autoscaler(HorizontalPodAutoscaler) = kind::AUTOSCALER,
    Budget(PodDisruptionBudget) = kind::BUDGET,
    Claim(PersistentVolumeClaim) = kind::CLAIM,
    ConfigMap(ConfigMap) = kind::CONFIG_MAP,
    CronJob(CronJob) = kind::CRON_JOB,
    EndpointSlice(EndpointSlice) = kind::ENDPOINT_SLICE,
    Event(Event) = kind::EVENT,
    Gateway(Gateway) = kind::GATEWAY,
    Ingress(Ingress) = kind::INGRESS,
    IngressClass(IngressClass) = kind::INGRESS_CLASS,
    Job(Job) = kind::JOB,
    Namespace(Namespace) = kind::NAMESPACE,
    NetworkPolicy(NetworkPolicy) = kind::NETWORK_POLICY,
    Node(Node) = kind::NODE,
    Pod(Pod) = kind::POD,
    RoleBinding(RoleBinding) = kind::ROLE_BINDING,
    Secret(RedactedSecret) = kind::SECRET,
    Service(Service) = kind::SERVICE,
    StorageClass(StorageClass) = kind::STORAGE_CLASS,
    Volume(PersistentVolume) = kind::VOLUME,
}

impl Object {
    /// Decodes an object according to its own `apiVersion` and `kind`.
    pub(crate) fn decode(json: &Value) -> Result<Self, DecodeError> {
        let group = api_group(text(&json["apiVersion"]));
        let kind_name = text(&json["kind"]);
        Self::try_decode(Kind::find(group, kind_name), json)
            .map_err(|cause| DecodeError::new(group, kind_name, json, cause))
    }

    /// Decodes an object whose kind is known from the request.
    pub(crate) fn decode_as(kind: Kind, json: &Value) -> Result<Self, DecodeError> {
        Self::try_decode(Some(kind), json)
            .map_err(|cause| DecodeError::new(kind.group, kind.name, json, cause))
    }

    pub(crate) fn as_workload(&self) -> Option<&Workload> {
        match self {
            Self::Workload(workload) => Some(&**workload),
            _ => None,
        }
    }
}

impl Metadata for Object {
    fn group(&self) -> &str {
        self.as_metadata().group()
    }

    fn kind(&self) -> &str {
        self.as_metadata().kind()
    }

    fn metadata(&self) -> &ObjectMeta {
        self.as_metadata().metadata()
    }
}

/// An object does not fit the type of its kind. Such an object is skipped, so that it does not stop the rest.
#[derive(Debug)]
pub(crate) struct DecodeError {
    pub(crate) object: Box<Link>,
    cause: serde_json::Error,
}

impl DecodeError {
    fn new(group: &str, kind: &str, json: &Value, cause: serde_json::Error) -> Self {
        let object = Link {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: text(&json["metadata"]["namespace"]).to_owned(),
            name: text(&json["metadata"]["name"]).to_owned(),
        };
        Self { object: Box::new(object), cause }
    }

    /// Returns the sentence with which a report names the skipped object.
    pub(crate) fn note(&self) -> String {
        format!("{self}. It was skipped.")
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Link { kind, namespace, name, .. } = &*self.object;
        if namespace.is_empty() {
            write!(f, "{kind} {name} cannot be decoded")?;
        } else {
            write!(f, "{kind} {namespace}/{name} cannot be decoded")?;
        }

        // The decoder's message may quote a value.
        if kind == RedactedSecret::KIND.name {
            return Ok(());
        }

        // The position is in a temporary copy of the JSON, so it does not help the user.
        let message = self.cause.to_string();
        let position = format!(" at line {} column {}", self.cause.line(), self.cause.column());
        write!(f, ": {}", message.trim_suffix(position.as_str()))
    }
}

impl std::error::Error for DecodeError {}

/// Decodes an object that is expected to be a `K`.
pub(crate) fn decode_typed<K: TypedObject>(json: &Value) -> Result<K, DecodeError> {
    from_value(json).map_err(|cause| DecodeError::new(K::KIND.group, K::KIND.name, json, cause))
}

/// Returns the group of an `apiVersion`, which is empty for the core group.
pub(crate) fn api_group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _version)| group)
}

fn decode_workload<K: DeserializeOwned + Into<Workload>>(json: &Value) -> serde_json::Result<Object> {
    let typed: K = from_value(json)?;
    Ok(Object::Workload(Box::new(typed.into())))
}
