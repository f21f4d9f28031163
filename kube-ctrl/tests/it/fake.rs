//! A minimal in-memory API server with enough generic CRUD and watch support for the controllers.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use kube_ctrl::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::watch;

/// The served resources, as (group version, plural, kind, namespaced).
const KINDS: [(&str, &str, &str, bool); 25] = [
    ("v1", "pods", "Pod", true),
    ("v1", "services", "Service", true),
    ("v1", "endpoints", "Endpoints", true),
    ("v1", "configmaps", "ConfigMap", true),
    ("v1", "serviceaccounts", "ServiceAccount", true),
    ("v1", "events", "Event", true),
    ("v1", "namespaces", "Namespace", false),
    ("v1", "nodes", "Node", false),
    ("v1", "persistentvolumes", "PersistentVolume", false),
    ("v1", "persistentvolumeclaims", "PersistentVolumeClaim", true),
    ("apps/v1", "replicasets", "ReplicaSet", true),
    ("apps/v1", "deployments", "Deployment", true),
    ("apps/v1", "statefulsets", "StatefulSet", true),
    ("apps/v1", "daemonsets", "DaemonSet", true),
    ("apps/v1", "controllerrevisions", "ControllerRevision", true),
    ("v1", "replicationcontrollers", "ReplicationController", true),
    ("batch/v1", "jobs", "Job", true),
    ("batch/v1", "cronjobs", "CronJob", true),
    ("policy/v1", "poddisruptionbudgets", "PodDisruptionBudget", true),
    ("autoscaling/v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler", true),
    ("discovery.k8s.io/v1", "endpointslices", "EndpointSlice", true),
    ("coordination.k8s.io/v1", "leases", "Lease", true),
    ("resource.k8s.io/v1", "resourceclaims", "ResourceClaim", true),
    ("resource.k8s.io/v1", "resourceclaimtemplates", "ResourceClaimTemplate", true),
    ("example.com/v1", "widgets", "Widget", true),
];

type StoredObjectKey = (String, String, String);
type ApiResult = Result<Value, (u16, &'static str, String)>;

/// An in-memory fake API server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct FakeApiServer {
    state: Arc<Mutex<FakeStore>>,
    log_len: watch::Sender<usize>,
    clock: Clock,
}

#[derive(Default)]
struct FakeStore {
    objects: BTreeMap<StoredObjectKey, Value>,
    log: Vec<(u64, &'static str, StoredObjectKey, Value)>,
    revision: u64,
    /// The group versions that are currently not served.
    hidden: Vec<&'static str>,
}

struct ParsedRequestPath {
    group_version: String,
    plural: String,
    namespace: String,
    name: String,
    subresource: String,
}

impl FakeApiServer {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { state: Arc::default(), log_len: watch::channel(0).0, clock }
    }

    /// Stores an object as is, without defaulting or validation.
    pub(crate) fn seed(&self, plural: &str, object: Value) {
        let meta_field = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
        let id = (plural.to_owned(), meta_field("namespace"), meta_field("name"));
        self.state.lock().write("ADDED", id, object);
    }

    /// Stops serving these group versions.
    pub(crate) fn hide(&self, groups: &[&'static str]) {
        self.state.lock().hidden = groups.to_vec();
    }

    /// Serves all group versions again.
    pub(crate) fn reveal(&self) {
        self.hide(&[]);
    }

    pub(crate) fn client(&self) -> kube::Client {
        let fake = self.clone();
        kube::Client::new(tower::service_fn(move |request| fake.clone().serve(request)), "default")
    }

    async fn serve(self, request: Request<kube::client::Body>) -> Result<Response<ResponseBody>, Infallible> {
        let (parts, body) = request.into_parts();
        let bytes = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let body: Value = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
        let query: HashMap<String, String> = parts
            .uri
            .query()
            .unwrap_or_default()
            .split('&')
            .filter_map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
            .collect();
        // Yield in the middle of every request, as a network round trip would.
        tokio::task::yield_now().await;
        let hidden = self.state.lock().hidden.clone();
        if let Some(result) = discovery(parts.uri.path(), &hidden) {
            return Ok(respond(Ok(result)));
        }
        let served = |path: &ParsedRequestPath| !hidden.contains(&path.group_version.as_str());
        let Some(path) = ParsedRequestPath::parse(parts.uri.path()).filter(served) else {
            return Ok(respond(Err((404, "NotFound", parts.uri.path().to_owned()))));
        };
        if query.contains_key("watch") {
            let from = query.get("resourceVersion").and_then(|version| version.parse().ok()).unwrap_or(0);
            return Ok(self.watch(path, from));
        }
        let result = self.handle(&parts.method, &path, body);
        self.log_len.send_replace(self.state.lock().log.len());
        Ok(respond(result))
    }

    fn watch(&self, path: ParsedRequestPath, from: u64) -> Response<ResponseBody> {
        let state = self.state.clone();
        let log_len = self.log_len.subscribe();
        let begin = state.lock().log.partition_point(|(revision, ..)| *revision <= from);
        let frames = stream::unfold((begin, log_len), move |(at, mut log_len)| {
            let state = state.clone();
            let plural = path.plural.clone();
            async move {
                loop {
                    let (lines, next) = watch_events_since(&state.lock(), &plural, from, at);
                    if !lines.is_empty() {
                        return Some((Ok(http_body::Frame::data(Bytes::from(lines))), (next, log_len)));
                    }
                    log_len.changed().await.ok()?;
                }
            }
        });
        Response::new(StreamBody::new(frames.boxed()))
    }

    fn handle(&self, method: &Method, path: &ParsedRequestPath, body: Value) -> ApiResult {
        let mut state = self.state.lock();
        let now = self.clock.now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        match (method.as_str(), path.name.is_empty()) {
            ("GET", true) => Ok(state.list(path)),
            ("GET", false) => state.get(path).cloned(),
            ("POST", _) if path.subresource == "binding" => {
                let mut bound = state.get(path)?.clone();
                bound["spec"]["nodeName"] = body["target"]["name"].clone();
                state.update(path, bound)
            }
            ("POST", _) if path.subresource == "eviction" => state.evict(path, &now),
            ("POST", _) => state.create(path, body, &now),
            ("PUT", _) => state.update(path, body),
            ("PATCH", _) => {
                let mut merged = state.get(path)?.clone();
                let expected = body["metadata"]["resourceVersion"].as_str();
                if expected.is_some_and(|expected| merged["metadata"]["resourceVersion"] != expected) {
                    return Err((409, "Conflict", "stale patch".into()));
                }
                merge(&mut merged, &body);
                state.update(path, merged)
            }
            ("DELETE", false) => state.delete(path, &body, &now),
            ("DELETE", true) => {
                for (_, namespace, name) in state.ids(path) {
                    let one = ParsedRequestPath { namespace, name, ..path.clone() };
                    state.delete(&one, &body, &now)?;
                }
                Ok(state.list(path))
            }
            _ => Err((405, "MethodNotAllowed", method.to_string())),
        }
    }
}

impl Clone for ParsedRequestPath {
    fn clone(&self) -> Self {
        let Self { group_version, plural, namespace, name, subresource } = self;
        let group_version = group_version.clone();
        let plural = plural.clone();
        let namespace = namespace.clone();
        Self { group_version, plural, namespace, name: name.clone(), subresource: subresource.clone() }
    }
}

impl ParsedRequestPath {
    fn parse(path: &str) -> Option<Self> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group_version, rest) = match parts.as_slice() {
            ["api", version, rest @ ..] => ((*version).to_owned(), rest),
            ["apis", group, version, rest @ ..] => (format!("{group}/{version}"), rest),
            _ => return None,
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, plural, rest @ ..] if !matches!(*plural, "status" | "finalize") => {
                (*namespace, [&[*plural], rest].concat())
            }
            rest => ("", rest.to_vec()),
        };
        let part = |at: usize| rest.get(at).copied().unwrap_or_default().to_owned();
        KINDS.iter().any(|kind| kind.1 == part(0)).then(|| Self {
            group_version,
            plural: part(0),
            namespace: namespace.into(),
            name: part(1),
            subresource: part(2),
        })
    }

    fn id(&self) -> StoredObjectKey {
        (self.plural.clone(), self.namespace.clone(), self.name.clone())
    }
}

impl FakeStore {
    fn ids(&self, path: &ParsedRequestPath) -> Vec<StoredObjectKey> {
        let here = |id: &&StoredObjectKey| {
            id.0 == path.plural && (path.namespace.is_empty() || id.1 == path.namespace)
        };
        self.objects.keys().filter(here).cloned().collect()
    }

    fn list(&self, path: &ParsedRequestPath) -> Value {
        let items: Vec<&Value> = self.ids(path).iter().filter_map(|id| self.objects.get(id)).collect();
        let kind = KINDS.iter().find(|kind| kind.1 == path.plural).map_or("", |kind| kind.2);
        json!({"apiVersion": path.group_version, "kind": format!("{kind}List"), "items": items,
               "metadata": {"resourceVersion": self.revision.to_string()}})
    }

    fn get(&self, path: &ParsedRequestPath) -> Result<&Value, (u16, &'static str, String)> {
        self.objects
            .get(&path.id())
            .ok_or_else(|| (404, "NotFound", format!("{} {:?} not found", path.plural, path.name)))
    }

    fn write(&mut self, event: &'static str, id: StoredObjectKey, mut object: Value) -> Value {
        self.revision += 1;
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        match event {
            "DELETED" => self.objects.remove(&id),
            _ => self.objects.insert(id.clone(), object.clone()),
        };
        self.log.push((self.revision, event, id, object.clone()));
        object
    }

    fn create(&mut self, path: &ParsedRequestPath, mut object: Value, now: &str) -> ApiResult {
        let serial = self.revision + 1;
        let meta = &mut object["metadata"];
        if meta["name"].is_null() {
            meta["name"] = format!("{}{serial:05}", meta["generateName"].as_str().unwrap_or_default()).into();
        }
        let path =
            ParsedRequestPath { name: meta["name"].as_str().unwrap_or_default().into(), ..path.clone() };
        if self.objects.contains_key(&path.id()) {
            return Err((409, "AlreadyExists", format!("{} {:?} already exists", path.plural, path.name)));
        }
        meta["uid"] = format!("uid-{serial}").into();
        meta["creationTimestamp"] = now.into();
        meta["generation"] = 1.into();
        if !path.namespace.is_empty() {
            meta["namespace"] = path.namespace.clone().into();
        }
        if path.plural == "namespaces" {
            object["spec"]["finalizers"] = json!(["kubernetes"]);
        }
        Ok(self.write("ADDED", path.id(), object))
    }

    /// Deletes a pod, unless a PodDisruptionBudget forbids the eviction.
    fn evict(&mut self, path: &ParsedRequestPath, now: &str) -> ApiResult {
        let labels = self.get(path)?["metadata"]["labels"].clone();
        for id in self.ids(&ParsedRequestPath { plural: "poddisruptionbudgets".into(), ..path.clone() }) {
            let mut budget = self.objects[&id].clone();
            let selector = budget["spec"]["selector"]["matchLabels"].as_object().cloned().unwrap_or_default();
            if !selector.iter().all(|(name, value)| labels[name] == *value) {
                continue;
            }
            let allowed = budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0);
            if allowed <= 0 {
                return Err((429, "TooManyRequests", "it would violate the pod's disruption budget".into()));
            }
            budget["status"]["disruptionsAllowed"] = (allowed - 1).into();
            self.write("MODIFIED", id, budget);
        }
        self.delete(path, &Value::Null, now)
    }

    fn update(&mut self, path: &ParsedRequestPath, mut object: Value) -> ApiResult {
        let old = self.get(path)?.clone();
        let expected = &object["metadata"]["resourceVersion"];
        if !expected.is_null() && *expected != old["metadata"]["resourceVersion"] {
            return Err((409, "Conflict", "the object has been modified".into()));
        }
        match path.subresource.as_str() {
            "status" => {
                // As in a real API server, a status update may also change annotations.
                let metadata =
                    with_field(&old["metadata"], "annotations", &object["metadata"]["annotations"]);
                object = with_field(&with_field(&old, "metadata", &metadata), "status", &object["status"]);
            }
            "finalize" => object = with_field(&old, "spec", &object["spec"]),
            _ => object = with_field(&object, "status", &old["status"]),
        }
        if object["spec"] != old["spec"] {
            object["metadata"]["generation"] =
                (old["metadata"]["generation"].as_u64().unwrap_or(0) + 1).into();
        }
        if object == old {
            return Ok(old);
        }
        let event = if is_removable(&object, &path.plural) { "DELETED" } else { "MODIFIED" };
        Ok(self.write(event, path.id(), object))
    }

    fn delete(&mut self, path: &ParsedRequestPath, options: &Value, now: &str) -> ApiResult {
        let mut object = self.get(path)?.clone();
        let uid = &options["preconditions"]["uid"];
        if !uid.is_null() && *uid != object["metadata"]["uid"] {
            return Err((409, "Conflict", "another uid".into()));
        }
        let scheduled = object["spec"]["nodeName"].is_string();
        let grace = match path.plural.as_str() {
            "pods" if scheduled => options["gracePeriodSeconds"].as_u64().unwrap_or(30),
            _ => 0,
        };
        let finalizer = match options["propagationPolicy"].as_str() {
            Some("Foreground") => Some("foregroundDeletion"),
            Some("Orphan") => Some("orphan"),
            _ => None,
        };
        let meta = &mut object["metadata"];
        if let Some(finalizer) = finalizer {
            let mut finalizers = meta["finalizers"].as_array().cloned().unwrap_or_default();
            finalizers.push(finalizer.into());
            meta["finalizers"] = finalizers.into();
        }
        if meta["deletionTimestamp"].is_null() {
            meta["deletionTimestamp"] = now.into();
        }
        meta["deletionGracePeriodSeconds"] = grace.into();
        let event = if is_removable(&object, &path.plural) { "DELETED" } else { "MODIFIED" };
        Ok(self.write(event, path.id(), object))
    }
}

/// Whether a terminating object can be removed: it has no finalizers and no grace period.
fn is_removable(object: &Value, plural: &str) -> bool {
    let meta = &object["metadata"];
    let finalizers = if plural == "namespaces" { &object["spec"]["finalizers"] } else { &meta["finalizers"] };
    let has_finalizers = finalizers.as_array().is_some_and(|finalizers| !finalizers.is_empty());
    meta["deletionTimestamp"].is_string()
        && !has_finalizers
        && meta["deletionGracePeriodSeconds"].as_u64().unwrap_or(0) == 0
}

fn with_field(object: &Value, field: &str, value: &Value) -> Value {
    let mut object = object.clone();
    if let Some(map) = object.as_object_mut() {
        map.remove(field);
        if !value.is_null() {
            map.insert(field.into(), value.clone());
        }
    }
    object
}

fn merge(target: &mut Value, patch: &Value) {
    let Some(patch) = patch.as_object() else { return *target = patch.clone() };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in patch {
        match value {
            Value::Null => drop(target.as_object_mut().and_then(|map| map.remove(name))),
            Value::Object(_) => merge(&mut target[name], value),
            _ => target[name] = value.clone(),
        }
    }
}

fn watch_events_since(state: &FakeStore, plural: &str, from: u64, at: usize) -> (String, usize) {
    let mut lines = String::new();
    for (revision, event, id, object) in &state.log[at..] {
        if *revision > from && id.0 == plural {
            lines += &json!({"type": event, "object": object}).to_string();
            lines.push('\n');
        }
    }
    (lines, state.log.len())
}

fn discovery(path: &str, hidden: &[&str]) -> Option<Value> {
    let mut groups = vec![
        "apps/v1",
        "batch/v1",
        "policy/v1",
        "autoscaling/v2",
        "discovery.k8s.io/v1",
        "coordination.k8s.io/v1",
        "resource.k8s.io/v1",
        "example.com/v1",
    ];
    groups.retain(|group| !hidden.contains(group));
    let version = match path {
        "/apis" => {
            let group = |version: &&str| {
                let (name, number) = version.split_once('/').unwrap();
                let version = json!({"groupVersion": version, "version": number});
                json!({"name": name, "versions": [version], "preferredVersion": version})
            };
            return Some(
                json!({"kind": "APIGroupList", "groups": groups.iter().map(group).collect::<Vec<_>>()}),
            );
        }
        "/api/v1" => "v1",
        path => groups.into_iter().find(|group| path.strip_prefix("/apis/") == Some(group))?,
    };
    let verbs = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
    let kinds = KINDS.iter().filter(|kind| kind.0 == version);
    let resources: Vec<Value> = kinds
        .map(|(_, plural, kind, namespaced)| {
            json!({"name": plural, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": verbs})
        })
        .collect();
    Some(json!({"kind": "APIResourceList", "groupVersion": version, "resources": resources}))
}

type ResponseBody = StreamBody<BoxStream<'static, Result<http_body::Frame<Bytes>, Infallible>>>;

fn respond(result: ApiResult) -> Response<ResponseBody> {
    let (code, body) = match result {
        Ok(body) => (200, body),
        Err((code, reason, message)) => (
            code,
            json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message}),
        ),
    };
    let frame = Ok(http_body::Frame::data(Bytes::from(body.to_string())));
    let mut response = Response::new(StreamBody::new(stream::iter([frame]).boxed()));
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or_default();
    response
}
