//! The table of resources that the scheduler watches.

use std::fmt::Debug;
use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::ResourceSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube_ctrl_informer::JsonProjection::{self, Mentioning, Nothing, Within};
use kube_ctrl_informer::{Key, ReadError, Versioned};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};

use super::event_handlers;
use super::reflector::Reflector;
use crate::Config;
use crate::NodeInfo;
use crate::PodInfo;
use crate::framework::{ClusterEvent, Registry};
use crate::internal::{HasMetadata, Interners, TaintRule, parse_node, parse_pod, preserve_workload_ref};
use crate::snapshot::Snapshot;

/// The capacity of the channel of decoded changes. Watches block when it is full.
const CHANNEL_CAPACITY: usize = 256;

/// Drops `managedFields`, which the scheduler does not use and which can be larger than the rest of the object.
const METADATA: (&str, JsonProjection) = ("metadata", Within(&[("managedFields", Nothing)]));
const ANY: JsonProjection = Within(&[METADATA]);
/// Drops the parts of a pod's status that do not affect scheduling.
const POD: JsonProjection = Within(&[METADATA, ("status", POD_STATUS)]);
/// Like [`POD`], and drops the largest fields that no built-in plugin reads. Decoded, an environment variable takes ten
/// times its JSON.
const LEAN_POD: JsonProjection = Within(&[
    ("metadata", Within(&[("annotations", Nothing), ("managedFields", Nothing)])),
    ("spec", Within(&[("containers", LEAN_CONTAINER), ("initContainers", LEAN_CONTAINER)])),
    ("status", POD_STATUS),
]);
const LEAN_CONTAINER: JsonProjection =
    Within(&[("args", Nothing), ("command", Nothing), ("env", Nothing), ("envFrom", Nothing)]);
const POD_STATUS: JsonProjection = Within(&[
    ("conditions", Mentioning(&["PodScheduled", "DisruptionTarget", "PodResizePending"])),
    ("containerStatuses", Mentioning(&["requests", "allocatedResources"])),
    ("hostIPs", Nothing),
    ("podIPs", Nothing),
]);

/// A watched kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchedKind {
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

/// The list path and the handlers of one watched resource.
#[derive(Debug)]
pub(super) struct WatchedResource {
    pub(super) kind: WatchedKind,
    /// The API path that lists the resource across all namespaces.
    pub(super) path: &'static str,
    /// Decodes an added or modified object.
    pub(super) decode: fn(&str, &mut Interners) -> Result<DecodedObject, ReadError>,
    /// Builds the deletion event for the object with this key.
    pub(super) on_delete: fn(String) -> WatchedChange,
}

macro_rules! rows {
    ($($kind:ident $path:literal $take_in:path),+ $(,)?) => {
        /// All watched resources.
        pub(super) static WATCHED_RESOURCES: &[WatchedResource] = &[
            WatchedResource { kind: WatchedKind::Node, path: "/api/v1/nodes", decode: decode_node, on_delete: WatchedChange::NodeDeleted },
            WatchedResource { kind: WatchedKind::Pod, path: "/api/v1/pods", decode: decode_pod, on_delete: WatchedChange::PodDeleted },
            $(WatchedResource {
                kind: WatchedKind::$kind,
                path: $path,
                decode: |text, _| decode_object(text, |key, object| object_change(key, Some(object), $take_in)),
                on_delete: |key| object_change(key, None, $take_in),
            },)+
            WatchedResource {
                kind: WatchedKind::DeviceSlice,
                path: "/apis/resource.k8s.io/v1/resourceslices",
                decode: |text, _| decode_object(text, |key, slice| WatchedChange::Slice(key, Some(Box::new(slice)))),
                on_delete: |key| WatchedChange::Slice(key, None),
            },
            WatchedResource {
                kind: WatchedKind::TaintRule,
                path: "/apis/resource.k8s.io/v1/devicetaintrules",
                decode: |text, _| decode_object(text, |key, rule| WatchedChange::TaintRule(key, Some(Box::new(rule)))),
                on_delete: |key| WatchedChange::TaintRule(key, None),
            },
        ];
    };
}

rows! {
    Claim "/api/v1/persistentvolumeclaims" event_handlers::claim,
    Volume "/api/v1/persistentvolumes" event_handlers::volume,
    Class "/apis/storage.k8s.io/v1/storageclasses" event_handlers::class,
    CsiNode "/apis/storage.k8s.io/v1/csinodes" event_handlers::csi_node,
    CsiDriver "/apis/storage.k8s.io/v1/csidrivers" event_handlers::csi_driver,
    Capacity "/apis/storage.k8s.io/v1/csistoragecapacities" event_handlers::capacity,
    DeviceClaim "/apis/resource.k8s.io/v1/resourceclaims" event_handlers::device_claim,
    DeviceClass "/apis/resource.k8s.io/v1/deviceclasses" event_handlers::device_class,
    Workload "/apis/scheduling.k8s.io/v1alpha1/workloads" event_handlers::workload,
    Namespace "/api/v1/namespaces" event_handlers::namespace,
    Budget "/apis/policy/v1/poddisruptionbudgets" event_handlers::budget,
    Service "/api/v1/services" event_handlers::service,
    ReplicationController "/api/v1/replicationcontrollers" event_handlers::replication_controller,
    ReplicaSet "/apis/apps/v1/replicasets" event_handlers::replica_set,
    StatefulSet "/apis/apps/v1/statefulsets" event_handlers::stateful_set,
}

/// Replaces the row of pods in a scheduler that has neither extenders nor other plugins than the built-in ones.
static LEAN_PODS: WatchedResource = WatchedResource {
    kind: WatchedKind::Pod,
    path: "/api/v1/pods",
    decode: |text, shared| decode_projected_pod(&LEAN_POD, text, shared),
    on_delete: WatchedChange::PodDeleted,
};

/// A change seen by a watch. The key is the name for cluster-scoped objects, and `namespace/name` otherwise.
#[derive(Debug)]
pub(super) enum WatchedChange {
    /// A node and its raw JSON, for extenders that are not `nodeCacheCapable`.
    Node(Arc<NodeInfo>, Box<RawValue>),
    NodeDeleted(String),
    Pod(Arc<PodInfo>),
    PodDeleted(String),
    Slice(String, Option<Box<ResourceSlice>>),
    TaintRule(String, Option<Box<TaintRule>>),
    Object(ObjectChange),
    /// The list of this kind has completed, so its cache is synced.
    Synced(WatchedKind),
}

/// Applies an object to the snapshot, given its key and current state (`None` if deleted).
type ObjectEventHandler<K> = fn(&mut Snapshot, &str, Option<K>) -> Option<ClusterEvent>;

/// A watch event for an object, as a closure that applies it directly to the snapshot.
pub(super) struct ObjectChange(Box<SnapshotUpdateFn>);

type SnapshotUpdateFn = dyn FnOnce(&mut Snapshot) -> Option<ClusterEvent> + Send;

impl ObjectChange {
    pub(super) fn new<K: Send + 'static>(
        key: String,
        object: Option<K>,
        handler: ObjectEventHandler<K>,
    ) -> Self {
        Self(Box::new(move |snapshot| handler(snapshot, &key, object)))
    }

    /// Applies the change, and returns a cluster event if it may make pending pods schedulable.
    pub(super) fn apply(self, snapshot: &mut Snapshot) -> Option<ClusterEvent> {
        (self.0)(snapshot)
    }
}

fn object_change<K: Send + 'static>(
    key: String,
    object: Option<K>,
    handler: ObjectEventHandler<K>,
) -> WatchedChange {
    WatchedChange::Object(ObjectChange::new(key, object, handler))
}

impl Debug for ObjectChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectChange").finish_non_exhaustive()
    }
}

/// A decoded object, with its key and resourceVersion.
#[derive(Debug)]
pub(super) struct DecodedObject {
    pub(super) key: String,
    version: Option<String>,
    pub(super) observed: WatchedChange,
}

impl Versioned for DecodedObject {
    fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }
}

/// Returns an object's key and resourceVersion.
fn key_and_version(metadata: &ObjectMeta) -> (String, Option<String>) {
    (Key::from(metadata).to_string(), metadata.resource_version.clone())
}

/// Decodes with this crate's own copy of the decoder, since the shared one is optimized for size.
fn decode_fast<K: DeserializeOwned>(projection: &JsonProjection, text: &str) -> Result<K, ReadError> {
    let decoded = projection.sift(text).and_then(|text| serde_json::from_str(&text).ok());
    decoded.map_or_else(|| projection.decode(text), Ok)
}

fn decode_node(text: &str, shared: &mut Interners) -> Result<DecodedObject, ReadError> {
    let node: Node = decode_fast(&ANY, text)?;
    let (key, version) = key_and_version(&node.metadata);
    let info = parse_node(&node, shared)?;
    Ok(DecodedObject {
        key,
        version,
        observed: WatchedChange::Node(Arc::new(info), serde_json::from_str(text)?),
    })
}

fn decode_pod(text: &str, shared: &mut Interners) -> Result<DecodedObject, ReadError> {
    decode_projected_pod(&POD, text, shared)
}

fn decode_projected_pod(
    projection: &JsonProjection,
    text: &str,
    shared: &mut Interners,
) -> Result<DecodedObject, ReadError> {
    let mut pod: Pod = decode_fast(projection, text)?;
    preserve_workload_ref(&mut pod, text);
    let (key, version) = key_and_version(&pod.metadata);
    let info = parse_pod(pod, shared)?;
    Ok(DecodedObject { key, version, observed: WatchedChange::Pod(Arc::new(info)) })
}

fn decode_object<K>(text: &str, observed: fn(String, K) -> WatchedChange) -> Result<DecodedObject, ReadError>
where
    K: HasMetadata + DeserializeOwned,
{
    let mut object: K = ANY.decode(text)?;
    let (key, version) = key_and_version(object.object_meta_mut());
    let observed = observed(key.clone(), object);
    Ok(DecodedObject { key, version, observed })
}

/// The running watches of all resources, which stop when this value is dropped.
#[derive(Debug)]
pub(super) struct ResourceWatches {
    changes: mpsc::Receiver<WatchedChange>,
    tasks: JoinSet<()>,
}

impl ResourceWatches {
    /// Starts a reflector for each resource, which retries on failure. Objects are decoded in the reflectors'
    /// tasks, so the scheduling loop only applies them.
    pub(super) fn start(client: &Client, config: &Config, rng: &mut Rng) -> Self {
        let (sender, changes) = mpsc::channel(CHANNEL_CAPACITY);
        let mut tasks = JoinSet::new();
        for mut resource in WATCHED_RESOURCES {
            if resource.kind == WatchedKind::Pod && !needs_whole_pods(config) {
                resource = &LEAN_PODS;
            }
            let reflector = Reflector::new(client.clone(), resource, sender.clone(), rng.u64(..));
            tasks.spawn(reflector.with_version_gauge(config.metrics.informer_version(resource.path)).run());
        }
        tasks.spawn(super::server_version::follow(client.clone(), sender));
        Self { changes, tasks }
    }

    /// Returns the next change without blocking.
    pub(super) fn try_next(&mut self) -> Option<WatchedChange> {
        self.changes.try_recv().ok()
    }

    /// Waits for the next change. Panics if a watch has, since its kind would silently stay as it was.
    pub(super) async fn next(&mut self) -> Option<WatchedChange> {
        loop {
            tokio::select! {
                biased;
                change = self.changes.recv() => return change,
                Some(ended) = self.tasks.join_next() => resume_panic(ended),
            }
        }
    }
}

/// Passes the panic of a task on to the scheduler's caller.
pub(super) fn resume_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

/// Whether code from elsewhere may read any field of a pod.
fn needs_whole_pods(config: &Config) -> bool {
    let built_in = Registry::default();
    let mut plugins = config.profiles.iter().flat_map(|profile| &profile.plugins);
    !config.extenders.is_empty() || plugins.any(|enabled| !built_in.knows(enabled.plugin.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_one_watched_resource() {
        let mut kinds: Vec<_> = WATCHED_RESOURCES.iter().map(|resource| resource.kind).collect();
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), WATCHED_RESOURCES.len());
        assert_eq!(kinds.last(), Some(&WatchedKind::StatefulSet));
    }

    #[test]
    fn watch_decode_extracts_key_and_resource_version() {
        for (namespace, key) in [("", "web"), (r#""namespace":"ns","#, "ns/web")] {
            let object =
                format!(r#"{{"metadata":{{{namespace}"name":"web","resourceVersion":"7"}},"spec":{{}}}}"#);
            for resource in WATCHED_RESOURCES {
                let decoded = (resource.decode)(&object, &mut Interners::default()).unwrap();
                assert_eq!((decoded.key.as_str(), decoded.version()), (key, Some("7")));
            }
        }
    }

    #[test]
    fn watch_decode_drops_managed_fields() {
        let object = r#"{"metadata":{"namespace":"ns","name":"web","managedFields":[{"manager":"m"}]}}"#;
        let resource = WATCHED_RESOURCES.iter().find(|resource| resource.kind == WatchedKind::Claim).unwrap();
        let decoded = (resource.decode)(object, &mut Interners::default()).unwrap();
        let WatchedChange::Object(change) = decoded.observed else { panic!("an object") };
        let mut snapshot = Snapshot::new();
        change.apply(&mut snapshot);
        assert_eq!(
            snapshot.storage().persistent_volume_claim("ns/web").unwrap().metadata.managed_fields,
            None
        );
    }

    #[test]
    fn pod_decode_keeps_fields_needed_for_scheduling() {
        let cpu = |amount| serde_json::json!({"requests": {"cpu": amount}});
        let condition = |kind, reason| serde_json::json!({"type": kind, "status": "False", "reason": reason});
        let conditions = [
            ("Ready", ""),
            ("PodScheduled", ""),
            ("DisruptionTarget", ""),
            ("PodResizePending", "Infeasible"),
        ];
        let whole = serde_json::json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "resources": cpu("4")}]}, "status": {
            "conditions": conditions.map(|(kind, reason)| condition(kind, reason)),
            "containerStatuses": [{"name": "c", "resources": cpu("2")}]}});
        let WatchedChange::Pod(read) =
            decode_pod(&whole.to_string(), &mut Interners::default()).unwrap().observed
        else {
            panic!("a pod")
        };
        let whole = PodInfo::parse(serde_json::from_value(whole).unwrap()).unwrap();
        assert_eq!((&read.requests, &read.status), (&whole.requests, &whole.status));
    }

    #[test]
    fn default_scheduler_keeps_no_environment_or_annotations() {
        assert!(!needs_whole_pods(&Config::default()));

        let text = r#"{"metadata": {"name": "p", "annotations": {"a": "b"}}, "spec": {"containers": [
            {"name": "c", "env": [{"name": "A"}], "resources": {"requests": {"cpu": "2"}}}]}}"#;
        let decoded = (LEAN_PODS.decode)(text, &mut Interners::default()).unwrap();
        let WatchedChange::Pod(pod) = decoded.observed else { panic!("a pod") };
        assert_eq!((&pod.annotations, &pod.spec().unwrap().containers[0].env), (&None, &None));
        assert_eq!(pod.requests.base.milli_cpu, 2000);
    }

    #[test]
    fn node_decode_rejects_invalid_quantity_and_type() {
        let bad = r#"{"metadata":{"name":"n"},"status":{"allocatable":{"cpu":"lots"}}}"#;
        for object in [bad, r#"{"metadata":7}"#] {
            assert!(decode_node(object, &mut Interners::default()).is_err(), "{object}");
        }
    }
}
