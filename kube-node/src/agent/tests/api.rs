//! A minimal fake API server for kubelet tests: objects by path, patches, watches and graceful pod deletion.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::Clock;

type ObjectKey = (String, String, String);
type FakeResponseBody = UnsyncBoxBody<Bytes, Infallible>;

#[derive(Default)]
struct FakeApiServerState {
    objects: BTreeMap<ObjectKey, Value>,
    /// The event type, key and object of every change. The position in the log is the resourceVersion.
    log: Vec<(&'static str, ObjectKey, Value)>,
    /// The number of service account tokens issued.
    tokens: usize,
    is_upgraded: bool,
}

#[derive(Clone)]
pub(crate) struct FakeApi {
    state: Arc<Mutex<FakeApiServerState>>,
    log_len: Arc<watch::Sender<usize>>,
    clock: Clock,
    /// The delay before a patch response is sent. Watches see the change earlier.
    pub(crate) patch_delay: Duration,
    /// The delay before each watch event is sent.
    pub(crate) watch_delay: Duration,
    /// Status fields that are dropped from patches, until [`Self::upgrade`].
    pub(crate) dropped_status_fields: &'static [&'static str],
    /// Whether the server reports version 1.35 until it is upgraded.
    pub(crate) starts_at_1_35: bool,
    /// Whether patches of pods fail, as for a pod that is too large.
    pub(crate) refuses_pod_patches: Arc<AtomicBool>,
    /// Holding this lock for writing simulates an outage: all requests block.
    pub(crate) outage: Arc<tokio::sync::RwLock<()>>,
}

#[derive(Clone)]
struct ParsedRequestUri {
    resource: String,
    namespace: String,
    name: Option<String>,
    subresource: Option<String>,
    query: String,
}

impl ParsedRequestUri {
    fn parse(uri: &http::Uri) -> Self {
        let mut parts: Vec<&str> = uri.path().trim_matches('/').split('/').collect();
        parts.drain(..if parts[0] == "api" { 2 } else { 3 });
        let namespaced = parts[0] == "namespaces" && parts.len() > 2;
        let namespace = if namespaced { parts[1].to_owned() } else { String::new() };
        parts.drain(..if namespaced { 2 } else { 0 });
        let segment = |i: usize| parts.get(i).map(|p| (*p).to_owned());
        Self {
            resource: parts[0].to_owned(),
            namespace,
            name: segment(1),
            subresource: segment(2),
            query: uri.query().unwrap_or_default().to_owned(),
        }
    }

    fn key(&self) -> ObjectKey {
        (self.resource.clone(), self.namespace.clone(), self.name.clone().unwrap_or_default())
    }

    fn matches_key(&self, key: &ObjectKey) -> bool {
        let named = self.query.split('&').find_map(|q| q.strip_prefix("fieldSelector=metadata.name%3D"));
        key.0 == self.resource
            && (self.namespace.is_empty() || key.1 == self.namespace)
            && named.is_none_or(|n| n == key.2)
    }
}

/// Applies a simplified strategic merge patch, enough for statuses: list items are merged by their `type` key.
fn merge(old: &mut Value, patch: Value) {
    match (old, patch) {
        (Value::Object(old), Value::Object(patch)) => {
            for (key, value) in patch {
                match value {
                    Value::Null => drop(old.remove(&key)),
                    value => merge(old.entry(key).or_insert(Value::Null), value),
                }
            }
        }
        (Value::Array(old), Value::Array(patch)) if patch.iter().all(|p| p.get("type").is_some()) => {
            for item in patch {
                if item.get("$patch").is_some() {
                    old.retain(|o| o["type"] != item["type"]);
                    continue;
                }
                match old.iter_mut().find(|o| o["type"] == item["type"]) {
                    Some(found) => *found = item,
                    None => old.push(item),
                }
            }
        }
        (old, Value::Array(mut list)) => {
            // Drop the `$patch: replace` directive; this branch replaces the list anyway.
            list.retain(|item| item.get("$patch").is_none());
            *old = Value::Array(list);
        }
        (old, patch) => *old = patch,
    }
}

impl FakeApi {
    pub(crate) fn new(clock: Clock) -> Self {
        let length = Arc::new(watch::channel(0).0);
        Self {
            state: Arc::default(),
            log_len: length,
            clock,
            patch_delay: Duration::ZERO,
            watch_delay: Duration::ZERO,
            dropped_status_fields: &[],
            starts_at_1_35: false,
            refuses_pod_patches: Arc::default(),
            outage: Arc::default(),
        }
    }

    /// Raises the server's version from 1.35 to 1.37.
    pub(crate) fn upgrade(&self) {
        self.state.lock().is_upgraded = true;
    }

    fn version(&self) -> Value {
        let minor = if self.starts_at_1_35 && !self.state.lock().is_upgraded { "35" } else { "37" };
        json!({"major": "1", "minor": minor, "gitVersion": format!("v1.{minor}.0"), "gitCommit": "",
            "gitTreeState": "", "buildDate": "", "goVersion": "", "compiler": "", "platform": ""})
    }

    pub(crate) fn client(&self) -> kube::Client {
        let this = self.clone();
        let service = tower::service_fn(move |request: Request<kube::client::Body>| {
            let this = this.clone();
            async move { Ok::<_, Infallible>(this.handle(request).await) }
        });
        kube::Client::new(service, "default")
    }

    pub(crate) fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<Value> {
        self.state.lock().objects.get(&(resource.to_owned(), namespace.to_owned(), name.to_owned())).cloned()
    }

    pub(crate) fn all(&self, resource: &str) -> Vec<Value> {
        let state = self.state.lock();
        state.objects.iter().filter(|(key, _)| key.0 == resource).map(|(_, object)| object.clone()).collect()
    }

    /// Creates or replaces an object.
    pub(crate) fn put(&self, resource: &str, object: Value) -> Value {
        let metadata_field = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
        let key = (resource.to_owned(), metadata_field("namespace"), metadata_field("name"));
        self.commit(key, Some(object))
    }

    /// Simulates an etcd restore that loses a cluster-scoped object: its watches fail with 410 Expired and
    /// get no delete event.
    pub(crate) fn restore_without(&self, resource: &str, name: &str) {
        let mut state = self.state.lock();
        let key = (resource.to_owned(), String::new(), name.to_owned());
        state.objects.remove(&key);
        let expired = json!({"kind": "Status", "status": "Failure", "code": 410, "reason": "Expired", "message": "too old"});
        state.log.push(("ERROR", key, expired));
        self.log_len.send_replace(state.log.len());
    }

    /// Deletes a pod with a grace period, as `kubectl delete` does.
    pub(crate) fn delete(&self, name: &str, grace: i64) {
        let key = ("pods".to_owned(), "default".to_owned(), name.to_owned());
        let Some(mut pod) = self.get("pods", "default", name) else { return };
        if grace == 0 {
            self.commit(key, None);
            return;
        }
        let at = self.clock.now() + jiff::SignedDuration::from_secs(grace);
        pod["metadata"]["deletionTimestamp"] = json!(at);
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(grace);
        self.commit(key, Some(pod));
    }

    /// Returns every version of a pod since its creation.
    pub(crate) fn history(&self, name: &str) -> Vec<Value> {
        let state = self.state.lock();
        let changes = state.log.iter().filter(|(_, key, _)| key.0 == "pods" && key.2 == name);
        changes.map(|(_, _, pod)| pod.clone()).collect()
    }

    /// Edits a pod's spec and increments its generation.
    pub(crate) fn update_pod_spec(&self, name: &str, change: impl FnOnce(&mut Value)) {
        let mut pod = self.get("pods", "default", name).expect("a pod");
        change(&mut pod["spec"]);
        pod["metadata"]["generation"] = json!(pod["metadata"]["generation"].as_i64().unwrap_or(0) + 1);
        self.put("pods", pod);
    }

    /// Returns the total count of events with this reason.
    pub(crate) fn event_count(&self, reason: &str) -> i64 {
        let state = self.state.lock();
        let events = state.objects.iter().filter(|(k, e)| k.0 == "events" && e["reason"] == reason);
        events.map(|(_, e)| e["count"].as_i64().unwrap_or_default()).sum()
    }

    /// Returns the messages of all events with this reason.
    pub(crate) fn event_messages(&self, reason: &str) -> Vec<String> {
        let state = self.state.lock();
        let events = state.objects.iter().filter(|(k, e)| k.0 == "events" && e["reason"] == reason);
        events.filter_map(|(_, e)| e["message"].as_str().map(str::to_owned)).collect()
    }

    pub(crate) fn event_reasons(&self) -> Vec<String> {
        let state = self.state.lock();
        let events = state.objects.iter().filter(|(k, _)| k.0 == "events");
        events.filter_map(|(_, e)| e["reason"].as_str().map(str::to_owned)).collect()
    }

    fn commit(&self, key: ObjectKey, object: Option<Value>) -> Value {
        let mut state = self.state.lock();
        let version = (state.log.len() + 1).to_string();
        let old = state.objects.remove(&key);
        let kind = match (&object, &old) {
            (None, _) => "DELETED",
            (_, Some(_)) => "MODIFIED",
            _ => "ADDED",
        };
        let mut now = object.clone().or(old).unwrap_or_default();
        now["metadata"]["resourceVersion"] = json!(version);
        if object.is_some() {
            state.objects.insert(key.clone(), now.clone());
        }
        state.log.push((kind, key, now.clone()));
        self.log_len.send_replace(state.log.len());
        now
    }

    async fn handle(&self, request: Request<kube::client::Body>) -> Response<FakeResponseBody> {
        drop(self.outage.read().await);
        let (parts, body) = request.into_parts();
        if parts.uri.path() == "/version" {
            return reply(StatusCode::OK, &self.version());
        }
        let target = ParsedRequestUri::parse(&parts.uri);
        let bytes = body.collect().await.map(|b| b.to_bytes()).unwrap_or_default();
        let sent: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if target.query.contains("watch=true") {
            return self.watch(target);
        }
        let existing = self.state.lock().objects.get(&target.key()).cloned();
        match (parts.method, existing) {
            (Method::GET, _) if target.name.is_none() => self.list(&target),
            (Method::GET, Some(object)) => reply(StatusCode::OK, &object),
            (Method::POST, _) => self.create(&target, sent),
            (Method::PATCH, _)
                if target.resource == "pods" && self.refuses_pod_patches.load(Ordering::Relaxed) =>
            {
                failure(413, "RequestEntityTooLarge")
            }
            (Method::PATCH, Some(mut object)) => {
                merge(&mut object, sent);
                if let Some(status) = object.get_mut("status").and_then(Value::as_object_mut)
                    && !self.state.lock().is_upgraded
                {
                    status.retain(|field, _| !self.dropped_status_fields.contains(&field.as_str()));
                }
                let changed = self.commit(target.key(), Some(object));
                if !self.patch_delay.is_zero() {
                    tokio::time::sleep(self.patch_delay).await;
                }
                reply(StatusCode::OK, &changed)
            }
            (Method::PUT, Some(_)) if target.resource == "csinodes" => {
                reply(StatusCode::OK, &self.commit(target.key(), Some(sent)))
            }
            (Method::DELETE, Some(_)) => reply(StatusCode::OK, &self.commit(target.key(), None)),
            _ => failure(404, "NotFound"),
        }
    }

    fn create(&self, target: &ParsedRequestUri, mut object: Value) -> Response<FakeResponseBody> {
        match target.subresource.as_deref() {
            Some("token") => return reply(StatusCode::CREATED, &self.issue_token(object)),
            Some(_) => return failure(404, "NotFound"),
            None => {}
        }
        object["metadata"]["namespace"] = json!(target.namespace);
        object["metadata"]["uid"] = json!(format!("api-{}", self.state.lock().log.len()));
        if let Some(prefix) = object["metadata"]["generateName"].as_str() {
            object["metadata"]["name"] = json!(format!("{prefix}{}", self.state.lock().log.len()));
        }
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let key = (target.resource.clone(), target.namespace.clone(), name);
        if self.state.lock().objects.contains_key(&key) {
            return failure(409, "AlreadyExists");
        }
        reply(StatusCode::CREATED, &self.commit(key, Some(object)))
    }

    /// Issues a new, unique service account token.
    fn issue_token(&self, mut request: Value) -> Value {
        let lifetime = request["spec"]["expirationSeconds"].as_i64().unwrap_or(3600);
        let expires = self.clock.now() + jiff::SignedDuration::from_secs(lifetime);
        let mut state = self.state.lock();
        state.tokens += 1;
        request["status"] =
            json!({"token": format!("token-{}", state.tokens), "expirationTimestamp": expires});
        request
    }

    fn list(&self, target: &ParsedRequestUri) -> Response<FakeResponseBody> {
        let state = self.state.lock();
        let items: Vec<_> =
            state.objects.iter().filter(|(k, _)| target.matches_key(k)).map(|(_, o)| o.clone()).collect();
        let version = state.log.len().to_string();
        reply(
            StatusCode::OK,
            &json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": version}, "items": items}),
        )
    }

    fn watch(&self, target: ParsedRequestUri) -> Response<FakeResponseBody> {
        let from = target
            .query
            .split('&')
            .find_map(|q| q.strip_prefix("resourceVersion="))
            .and_then(|v| v.parse().ok());
        let state = Arc::clone(&self.state);
        let length = self.log_len.subscribe();
        let delay = self.watch_delay;
        let stream =
            futures::stream::unfold((from.unwrap_or(0usize), length), move |(mut next, mut length)| {
                let state = Arc::clone(&state);
                let target = target.clone();
                async move {
                    loop {
                        let change = state.lock().log.get(next).cloned();
                        let Some((kind, key, object)) = change else {
                            length.changed().await.ok()?;
                            continue;
                        };
                        next += 1;
                        if target.matches_key(&key) {
                            if !delay.is_zero() {
                                tokio::time::sleep(delay).await;
                            }
                            let line = format!("{}\n", json!({"type": kind, "object": object}));
                            return Some((Ok(Frame::data(Bytes::from(line))), (next, length)));
                        }
                    }
                }
            });
        Response::new(StreamBody::new(stream.boxed()).boxed_unsync())
    }
}

fn reply(code: StatusCode, object: &Value) -> Response<FakeResponseBody> {
    let mut response = Response::new(Full::new(Bytes::from(object.to_string())).boxed_unsync());
    *response.status_mut() = code;
    response
}

fn failure(code: u16, reason: &str) -> Response<FakeResponseBody> {
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": reason});
    reply(StatusCode::from_u16(code).unwrap_or_default(), &status)
}
