//! Lists and watches like client-go's reflector.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::client::SimulatedClient;
use super::encoding::{ListPage, WatchEvent};
use super::objects::PartialObject;

pub(super) enum ReflectorEvent {
    /// A full list and its resourceVersion.
    Listed(Vec<PartialObject>, u64),
    Applied(PartialObject),
    Deleted(PartialObject),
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
    let mut all = Vec::new();
    let mut token = String::new();
    loop {
        let page = client
            .send_with_retry(&Method::GET, &format!("{path}limit=500&continue={token}"), Bytes::new())
            .await;
        let Some(ListPage { metadata, items }) = client.encoding.list_page(&page.body) else {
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
            let frame = self.next_frame(revision).await;
            let event = frame.as_deref().and_then(|frame| self.client.encoding.event(frame));
            let Some(WatchEvent { kind, object }) = event.filter(|event| event.kind != "ERROR") else {
                self.reset(frame.is_some()).await;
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

    /// Returns the next encoded event, or `None` if the watch has ended or cannot start.
    async fn next_frame(&mut self, revision: u64) -> Option<BytesMut> {
        loop {
            if let Some(frame) = self.client.encoding.split_event(&mut self.unread) {
                return Some(frame);
            }
            if self.stream.is_none() {
                let path =
                    format!("{}watch=1&allowWatchBookmarks=true&resourceVersion={revision}", self.path);
                let response =
                    self.client.send(&Method::GET, &path, self.client.encoding, Bytes::new()).await.ok()?;
                self.stream = Some(response.into_body());
            }
            self.unread.extend_from_slice(self.stream.as_mut()?.frame().await?.ok()?.data_ref()?);
        }
    }
}
