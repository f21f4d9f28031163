//! Lists and watches like client-go's reflector.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;

use super::client::{JSON, SimulatedClient};
use super::objects::{PartialObject, PartialObjectMeta};

pub(super) enum ReflectorEvent {
    /// A full list and its resourceVersion.
    Listed(Vec<PartialObject>, u64),
    Applied(PartialObject),
    Deleted(PartialObject),
}

#[derive(Deserialize)]
struct ListPage {
    metadata: PartialObjectMeta,
    items: Vec<PartialObject>,
}

#[derive(Deserialize)]
struct WatchEvent<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    object: PartialObject,
}

pub(super) struct Reflector {
    client: Rc<SimulatedClient>,
    /// The request path, ending in `?` or `&`.
    path: String,
    revision: Option<u64>,
    stream: Option<Incoming>,
    unread: BytesMut,
}

/// Lists a collection in pages of 500, and returns it with its resourceVersion. `path` ends in `?` or `&`.
pub(super) async fn list(client: &SimulatedClient, path: &str) -> (Vec<PartialObject>, u64) {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let page = client
            .send_with_retry(&Method::GET, &format!("{path}limit=500&continue={token}"), Bytes::new())
            .await;
        let Ok(ListPage { metadata, items }) = serde_json::from_slice(&page.body) else {
            // The continue token has expired, or the Node authorizer does not know the pod yet.
            (all, token) = Default::default();
            client.back_off().await;
            continue;
        };
        all.extend(items);
        if metadata.r#continue.is_empty() {
            return (all, metadata.revision());
        }
        token = metadata.r#continue.replace('+', "%2B");
    }
}

impl Reflector {
    pub(super) fn new(client: &Rc<SimulatedClient>, path: impl Into<String>) -> Self {
        Self {
            client: Rc::clone(client),
            path: path.into(),
            revision: None,
            stream: None,
            unread: BytesMut::new(),
        }
    }

    /// Watches and discards all events, only to generate load.
    pub(super) async fn discard_events(mut self) {
        loop {
            self.next().await;
        }
    }

    pub(super) async fn next(&mut self) -> ReflectorEvent {
        loop {
            let Some(revision) = self.revision else {
                let (objects, revision) = list(&self.client, &self.path).await;
                self.revision = Some(revision);
                return ReflectorEvent::Listed(objects, revision);
            };
            let line = self.next_line(revision).await;
            let event = line.as_deref().and_then(|line| serde_json::from_slice::<WatchEvent<'_>>(line).ok());
            let Some(WatchEvent { kind, object }) = event.filter(|event| event.kind != "ERROR") else {
                self.reset(line.is_some()).await;
                continue;
            };
            self.revision = Some(object.metadata.revision());
            match kind {
                "BOOKMARK" => {}
                "DELETED" => return ReflectorEvent::Deleted(object),
                _ => return ReflectorEvent::Applied(object),
            }
        }
    }

    async fn reset(&mut self, is_expired: bool) {
        (self.stream, self.unread) = Default::default();
        if is_expired {
            self.revision = None;
            self.client.stats.relists.update(|count| count + 1);
        }
        self.client.back_off().await;
    }

    /// Returns the next event's line, or `None` if the watch has ended or cannot start.
    async fn next_line(&mut self, revision: u64) -> Option<BytesMut> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.unread) {
                return Some(self.unread.split_to(end + 1));
            }
            if self.stream.is_none() {
                let path =
                    format!("{}watch=1&allowWatchBookmarks=true&resourceVersion={revision}", self.path);
                self.stream =
                    Some(self.client.send(&Method::GET, &path, JSON, Bytes::new()).await.ok()?.into_body());
            }
            self.unread.extend_from_slice(self.stream.as_mut()?.frame().await?.ok()?.data_ref()?);
        }
    }
}
