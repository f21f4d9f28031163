//! Serves lists and watches as an API server whose watch cache is behind.
//!
//! Such a server answers requests with `resourceVersion=0` from an earlier revision, the same for all resources,
//! and later delivers every change since. Writes and consistent reads still reach the current state.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use http::header::{ACCEPT, AUTHORIZATION, HeaderValue};
use http::{Request, Response, Uri};
use kube_api::Body;
use kube_api_http::request::QueryParams;
use kube_store::Revision;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::perturbation::{DOWNTIME, LAG};
use super::proxy::{ClientRequest, Proxy, RewindTarget};
use super::watch::{chunks, encode_event};
use crate::Failure;

const VERSION_PARAMS: [&str; 3] = ["resourceVersion", "resourceVersionMatch", "sendInitialEvents"];
const WATCH_PARAMS: [&str; 3] = ["watch", "allowWatchBookmarks", "timeoutSeconds"];

type Chunks = BoxStream<'static, Bytes>;

pub(super) struct StaleServer {
    revision: Revision,
    catches_up_at: Instant,
    has_lag_started: bool,
    /// The caches of a warm standby that are still to be filled. Any other consistent list is a live read.
    standby_caches: BTreeSet<Selection>,
}

impl StaleServer {
    /// Counts the lag from a program's first request. A further restart does not prolong it.
    pub(super) fn start_lag_once(&mut self) {
        if !self.has_lag_started {
            self.has_lag_started = true;
            self.catches_up_at = Instant::now() + LAG;
        }
    }
}

/// The path, label selector and field selector of a list or watch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection {
    path: String,
    label_selector: String,
    field_selector: String,
}

impl Selection {
    fn of(uri: &Uri) -> Self {
        let query = query(uri);
        Self {
            path: uri.path().to_owned(),
            label_selector: query.text("labelSelector").to_owned(),
            field_selector: query.text("fieldSelector").to_owned(),
        }
    }
}

impl Proxy {
    /// Crashes the operator, and lets its next instance connect to a stale API server.
    pub(super) fn rewind(&self) {
        let mut state = self.state.lock();
        let Some(RewindTarget { revision, description: target }) = state.rewind_target.take() else { return };
        let standby_caches = if self.has_warm_standby { state.caches.clone() } else { BTreeSet::new() };
        let catches_up_at = Instant::now() + DOWNTIME + LAG;
        state.stale_server =
            Some(StaleServer { revision, catches_up_at, has_lag_started: false, standby_caches });
        drop(state);
        self.crash(format!("the operator restarts, and for {} s its caches are as {target}", LAG.as_secs()));
    }

    pub(super) async fn list(&self, mut request: ClientRequest) -> Result<Response<Body>, Failure> {
        if let Some(revision) = self.stale_revision(request.uri()) {
            *request.uri_mut() = list_uri(request.uri(), revision)?;
        }
        self.forward(request).await
    }

    /// Opens a watch. On the stale server it delivers no changes until that server catches up.
    pub(super) async fn open_watch(&self, mut request: ClientRequest) -> Result<Response<Chunks>, Failure> {
        let uri = request.uri().clone();
        self.state.lock().caches.insert(Selection::of(&uri));
        self.recorder.trace().is_rewindable |= self.has_warm_standby;

        // The real server would send the current state, so the initial events are built from a list at the old
        // revision, and the watch continues from there.
        let has_initial_events = allows_stale(&uri) && query(&uri).text("sendInitialEvents") != "false";
        let mut initial = Vec::new();
        if has_initial_events && let Some(revision) = self.stale_revision(&uri) {
            let list = self.upstream.send(initial_list(&request, revision)?).await?;
            if !list.status().is_success() {
                return Ok(list.map(|body| chunks(body).boxed()));
            }

            let list: Value = serde_json::from_slice(&list.into_body().collect_bytes().await?)?;
            initial = added_events(&list);
            if query(&uri).flag("sendInitialEvents") {
                initial.push(initial_events_end(&list));
            }
            *request.uri_mut() = replace_params(&uri, &[], &format!("resourceVersion={revision}"))?;
        }

        // `delay` yields nothing. It only holds back the changes that follow it.
        let resume = self.state.lock().stale_server.as_ref().map(|server| server.catches_up_at);
        let delay = stream::iter(resume).filter_map(|resume| sleep_until(resume).map(|()| None::<Bytes>));
        let response = self.upstream.send(request).await?;
        Ok(response.map(|body| stream::iter(initial).chain(delay).chain(chunks(body)).boxed()))
    }

    /// Returns the earlier revision from which to answer a request for the initial state, if there is one.
    fn stale_revision(&self, uri: &Uri) -> Option<Revision> {
        self.recorder.trace().is_rewindable |= allows_stale(uri);
        let mut state = self.state.lock();
        let server = state.stale_server.as_mut().filter(|server| Instant::now() < server.catches_up_at)?;

        let fills_standby_cache = server.standby_caches.remove(&Selection::of(uri));
        if fills_standby_cache || allows_stale(uri) { Some(server.revision) } else { None }
    }
}

fn query(uri: &Uri) -> QueryParams<'_> {
    QueryParams::parse(uri.query().unwrap_or_default())
}

fn allows_stale(uri: &Uri) -> bool {
    query(uri).text("resourceVersion") == "0"
}

/// Replaces the version parameters and those in `removed` with `added`.
fn replace_params(uri: &Uri, removed: &[&str], added: &str) -> Result<Uri, Failure> {
    let mut params = Vec::new();
    for param in uri.query().unwrap_or_default().split('&') {
        let name = param.split('=').next().unwrap_or_default();
        if !name.is_empty() && !VERSION_PARAMS.contains(&name) && !removed.contains(&name) {
            params.push(param);
        }
    }

    params.push(added);
    Ok(format!("{}?{}", uri.path(), params.join("&")).parse()?)
}

fn list_uri(uri: &Uri, revision: Revision) -> Result<Uri, Failure> {
    replace_params(uri, &WATCH_PARAMS, &format!("resourceVersion={revision}&resourceVersionMatch=Exact"))
}

/// Returns the request that lists the objects of a watch at `revision`.
fn initial_list(watch: &ClientRequest, revision: Revision) -> Result<ClientRequest, Failure> {
    let mut list = Request::get(list_uri(watch.uri(), revision)?).body(kube::client::Body::empty())?;
    *list.extensions_mut() = watch.extensions().clone();
    if let Some(token) = watch.headers().get(AUTHORIZATION) {
        list.headers_mut().insert(AUTHORIZATION, token.clone());
    }
    if let Some(accept) = watch.headers().get(ACCEPT) {
        let accept = accept.to_str()?.replace("as=PartialObjectMetadata", "as=PartialObjectMetadataList");
        list.headers_mut().insert(ACCEPT, HeaderValue::try_from(accept)?);
    }
    Ok(list)
}

/// Converts a list into the initial events of a watch.
fn added_events(list: &Value) -> Vec<Bytes> {
    let Some(items) = list["items"].as_array() else { return Vec::new() };
    items.iter().map(|item| list_event(list, "ADDED", item.clone())).collect()
}

/// Returns the bookmark that ends the initial events of a streaming list.
fn initial_events_end(list: &Value) -> Bytes {
    let metadata = json!({
        "resourceVersion": list["metadata"]["resourceVersion"],
        "annotations": {"k8s.io/initial-events-end": "true"},
    });
    list_event(list, "BOOKMARK", json!({"metadata": metadata}))
}

/// Encodes an event for an object of the list's kind. Unlike list items, watched objects always name their kind.
fn list_event(list: &Value, event_type: &str, mut object: Value) -> Bytes {
    object["kind"] = json!(list["kind"].as_str().and_then(|kind| kind.strip_suffix("List")));
    object["apiVersion"] = list["apiVersion"].clone();
    encode_event(event_type, &object)
}
