//! The kinds that are watched: one row for each.

use std::fmt::Debug;
use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::ResourceSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube_ctrl_informer::Sieve::{self, Mentioning, Nothing, Within};
use kube_ctrl_informer::{Key, ReadError, Versioned};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::feeds;
use super::reflector::Reflector;
use super::slices::TaintRule;
use crate::framework::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::shared::Shared;
use crate::snapshot::Snapshot;

/// Changes that were read and not taken in yet; watches wait beyond.
const MAX_CHANGES: usize = 256;

/// Nobody here asks who wrote what, and it may be larger than all the rest.
const METADATA: (&str, Sieve) = ("metadata", Within(&[("managedFields", Nothing)]));
const ANY: Sieve = Within(&[METADATA]);
/// Most of what a node tells of a pod has nothing to do with its place.
const POD: Sieve = Within(&[METADATA, ("status", POD_STATUS)]);
const POD_STATUS: Sieve = Within(&[
    ("conditions", Mentioning(&["PodScheduled", "DisruptionTarget", "PodResizePending"])),
    ("containerStatuses", Mentioning(&["requests", "allocatedResources"])),
    ("hostIPs", Nothing),
    ("podIPs", Nothing),
]);

/// A watched kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Node,
    Pod,
    Claim,
    Volume,
    Class,
    CsiNode,
    CsiDriver,
    Capacity,
    DeviceClaim,
    DeviceClass,
    DeviceSlice,
    TaintRule,
    Workload,
    Namespace,
    Budget,
    Service,
    ReplicationController,
    ReplicaSet,
    StatefulSet,
}

/// How a kind is watched.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) kind: Kind,
    /// Where all objects of it are listed.
    pub(super) path: &'static str,
    /// Reads an object that is new or has changed.
    pub(super) read: fn(&str, &mut Shared) -> Result<Seen, ReadError>,
    /// Says that the object with this key is gone.
    pub(super) forget: fn(String) -> Observed,
}

macro_rules! rows {
    ($($kind:ident $path:literal $take_in:path),+ $(,)?) => {
        /// All kinds.
        pub(super) static ROWS: &[Row] = &[
            Row { kind: Kind::Node, path: "/api/v1/nodes", read: node, forget: Observed::NodeGone },
            Row { kind: Kind::Pod, path: "/api/v1/pods", read: pod, forget: Observed::PodGone },
            $(Row {
                kind: Kind::$kind,
                path: $path,
                read: |text, _| seen(text, |key, object| changed(key, Some(object), $take_in)),
                forget: |key| changed(key, None, $take_in),
            },)+
            Row {
                kind: Kind::DeviceSlice,
                path: "/apis/resource.k8s.io/v1/resourceslices",
                read: |text, _| seen(text, |key, slice| Observed::Slice(key, Some(Box::new(slice)))),
                forget: |key| Observed::Slice(key, None),
            },
            Row {
                kind: Kind::TaintRule,
                path: "/apis/resource.k8s.io/v1/devicetaintrules",
                read: |text, _| seen(text, |key, rule| Observed::TaintRule(key, Some(Box::new(rule)))),
                forget: |key| Observed::TaintRule(key, None),
            },
        ];
    };
}

rows! {
    Claim "/api/v1/persistentvolumeclaims" feeds::claim,
    Volume "/api/v1/persistentvolumes" feeds::volume,
    Class "/apis/storage.k8s.io/v1/storageclasses" feeds::class,
    CsiNode "/apis/storage.k8s.io/v1/csinodes" feeds::csi_node,
    CsiDriver "/apis/storage.k8s.io/v1/csidrivers" feeds::csi_driver,
    Capacity "/apis/storage.k8s.io/v1/csistoragecapacities" feeds::capacity,
    DeviceClaim "/apis/resource.k8s.io/v1/resourceclaims" feeds::device_claim,
    DeviceClass "/apis/resource.k8s.io/v1/deviceclasses" feeds::device_class,
    Workload "/apis/scheduling.k8s.io/v1alpha1/workloads" feeds::workload,
    Namespace "/api/v1/namespaces" feeds::namespace,
    Budget "/apis/policy/v1/poddisruptionbudgets" feeds::budget,
    Service "/api/v1/services" feeds::service,
    ReplicationController "/api/v1/replicationcontrollers" feeds::replication_controller,
    ReplicaSet "/apis/apps/v1/replicasets" feeds::replica_set,
    StatefulSet "/apis/apps/v1/statefulsets" feeds::stateful_set,
}

/// What has become known. Objects without a namespace go by their name, others by `namespace/name`.
#[derive(Debug)]
pub(super) enum Observed {
    /// A node and its object, for extenders that do not know it.
    Node(Arc<NodeInfo>, Box<RawValue>),
    NodeGone(String),
    Pod(Arc<PodInfo>),
    PodGone(String),
    Slice(String, Option<Box<ResourceSlice>>),
    TaintRule(String, Option<Box<TaintRule>>),
    Object(ObjectChange),
    /// The kind has been listed.
    Synced(Kind),
}

/// How an object is taken in, given its key and how it is now, `None` if it is gone.
type TakeIn<K> = fn(&mut Snapshot, &str, Option<K>) -> Option<ClusterEvent>;

/// A change of an object that the snapshot takes in as it is.
pub(super) struct ObjectChange(Box<Change>);

type Change = dyn FnOnce(&mut Snapshot) -> Option<ClusterEvent> + Send;

impl ObjectChange {
    pub(super) fn new<K: Send + 'static>(key: String, object: Option<K>, take_in: TakeIn<K>) -> Self {
        Self(Box::new(move |snapshot| take_in(snapshot, &key, object)))
    }

    /// Makes the change and says what it is for waiting pods, if any of them could be helped by it.
    pub(super) fn apply(self, snapshot: &mut Snapshot) -> Option<ClusterEvent> {
        (self.0)(snapshot)
    }
}

fn changed<K: Send + 'static>(key: String, object: Option<K>, take_in: TakeIn<K>) -> Observed {
    Observed::Object(ObjectChange::new(key, object, take_in))
}

impl Debug for ObjectChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectChange").finish_non_exhaustive()
    }
}

/// An object that was read.
#[derive(Debug)]
pub(super) struct Seen {
    pub(super) key: String,
    version: Option<String>,
    pub(super) observed: Observed,
}

impl Versioned for Seen {
    fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }
}

/// The key of an object, and its version.
fn identity(metadata: &ObjectMeta) -> (String, Option<String>) {
    (Key::from(metadata).to_string(), metadata.resource_version.clone())
}

/// An object's metadata.
pub(super) trait Described {
    fn described(&mut self) -> &mut ObjectMeta;
}

impl<K: Metadata<Ty = ObjectMeta>> Described for K {
    fn described(&mut self) -> &mut ObjectMeta {
        self.metadata_mut()
    }
}

fn node(text: &str, shared: &mut Shared) -> Result<Seen, ReadError> {
    let node: Node = ANY.decode(text)?;
    let (key, version) = identity(&node.metadata);
    let info = NodeInfo::parse_among(&node, &mut shared.names)?;
    Ok(Seen { key, version, observed: Observed::Node(Arc::new(info), serde_json::from_str(text)?) })
}

fn pod(text: &str, shared: &mut Shared) -> Result<Seen, ReadError> {
    let mut pod: Pod = POD.decode(text)?;
    crate::workload::keep(&mut pod, text);
    let (key, version) = identity(&pod.metadata);
    let info = PodInfo::parse_among(pod, &mut shared.templates)?;
    Ok(Seen { key, version, observed: Observed::Pod(Arc::new(info)) })
}

fn seen<K>(text: &str, observed: fn(String, K) -> Observed) -> Result<Seen, ReadError>
where
    K: Described + DeserializeOwned,
{
    let mut object: K = ANY.decode(text)?;
    let (key, version) = identity(object.described());
    let observed = observed(key.clone(), object);
    Ok(Seen { key, version, observed })
}

/// The watches of all kinds; they end with the value.
#[derive(Debug)]
pub(super) struct Watches {
    changes: mpsc::Receiver<Observed>,
    _tasks: JoinSet<()>,
}

impl Watches {
    /// Watches everything, again and again when that fails. Objects are read in tasks of their own, so that the scheduling loop only
    /// takes them in.
    pub(super) fn start(client: &Client, rng: &mut Rng) -> Self {
        let (sender, changes) = mpsc::channel(MAX_CHANGES);
        let mut tasks = JoinSet::new();
        for row in ROWS {
            tasks.spawn(Reflector::new(client.clone(), row, sender.clone(), rng.u64(..)).run());
        }
        Self { changes, _tasks: tasks }
    }

    /// What has become known since, without waiting.
    pub(super) fn take(&mut self) -> Option<Observed> {
        self.changes.try_recv().ok()
    }

    /// Waits for what becomes known next.
    pub(super) async fn next(&mut self) -> Option<Observed> {
        self.changes.recv().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_one_row() {
        let mut kinds: Vec<_> = ROWS.iter().map(|row| row.kind).collect();
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), ROWS.len());
        assert_eq!(kinds.last(), Some(&Kind::StatefulSet));
    }

    #[test]
    fn an_object_is_read_with_its_key_and_version() {
        for (namespace, key) in [("", "web"), (r#""namespace":"ns","#, "ns/web")] {
            let object =
                format!(r#"{{"metadata":{{{namespace}"name":"web","resourceVersion":"7"}},"spec":{{}}}}"#);
            for row in ROWS {
                let seen = (row.read)(&object, &mut Shared::default()).unwrap();
                assert_eq!((seen.key.as_str(), seen.version()), (key, Some("7")));
            }
        }
    }

    #[test]
    fn who_wrote_what_is_not_kept() {
        let object = r#"{"metadata":{"namespace":"ns","name":"web","managedFields":[{"manager":"m"}]}}"#;
        let row = ROWS.iter().find(|row| row.kind == Kind::Claim).unwrap();
        let seen = (row.read)(object, &mut Shared::default()).unwrap();
        let Observed::Object(change) = seen.observed else { panic!("an object") };
        let mut snapshot = Snapshot::new();
        change.apply(&mut snapshot);
        assert_eq!(snapshot.storage().claim("ns/web").unwrap().object.metadata.managed_fields, None);
    }

    #[test]
    fn of_a_pod_nothing_is_left_out_that_counts() {
        let cpu = |amount| serde_json::json!({"requests": {"cpu": amount}});
        let condition = |kind, reason| serde_json::json!({"type": kind, "status": "False", "reason": reason});
        let conditions = [
            ("Ready", ""),
            ("PodScheduled", ""),
            ("DisruptionTarget", ""),
            ("PodResizePending", "Infeasible"),
        ];
        let whole = serde_json::json!({"metadata": {}, "spec": {"containers": [{"name": "c", "resources": cpu("4")}]}, "status": {
            "conditions": conditions.map(|(kind, reason)| condition(kind, reason)),
            "containerStatuses": [{"name": "c", "resources": cpu("2")}]}});
        let Observed::Pod(read) = pod(&whole.to_string(), &mut Shared::default()).unwrap().observed else {
            panic!("a pod")
        };
        let whole = PodInfo::parse(serde_json::from_value(whole).unwrap()).unwrap();
        assert_eq!((&read.requests, &read.status), (&whole.requests, &whole.status));
    }

    #[test]
    fn a_bad_quantity_is_as_bad_as_a_bad_type() {
        let bad = r#"{"metadata":{"name":"n"},"status":{"allocatable":{"cpu":"lots"}}}"#;
        for object in [bad, r#"{"metadata":7}"#] {
            assert!(node(object, &mut Shared::default()).is_err(), "{object}");
        }
    }
}
