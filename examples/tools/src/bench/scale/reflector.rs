//! List and watch, as client-go does.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;

use super::link::{JSON, Link};
use super::objects::{Metadata, Object};

pub(super) enum Seen {
    /// Everything, at a revision.
    Listed(Vec<Object>, u64),
    Applied(Object),
    Deleted(Object),
}

#[derive(Deserialize)]
struct Page {
    metadata: Metadata,
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    object: Object,
}

pub(super) struct Reflector {
    link: Rc<Link>,
    /// Ends in `?` or `&`.
    path: String,
    revision: Option<u64>,
    stream: Option<Incoming>,
    unread: BytesMut,
}

/// A collection in pages of 500, and its revision. `path` ends in `?` or `&`.
pub(super) async fn list(link: &Link, path: &str) -> (Vec<Object>, u64) {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let (_, page, _) =
            link.insist(&Method::GET, &format!("{path}limit=500&continue={token}"), Bytes::new()).await;
        let Ok(Page { metadata, items }) = serde_json::from_slice(&page) else {
            // Expired, or the Node authorizer does not know of the pod yet.
            (all, token) = Default::default();
            link.back_off().await;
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
    pub(super) fn new(link: &Rc<Link>, path: impl Into<String>) -> Self {
        Self {
            link: Rc::clone(link),
            path: path.into(),
            revision: None,
            stream: None,
            unread: BytesMut::new(),
        }
    }

    /// Follows for the load alone.
    pub(super) async fn ignore(mut self) {
        loop {
            self.next().await;
        }
    }

    pub(super) async fn next(&mut self) -> Seen {
        loop {
            let Some(revision) = self.revision else {
                let (objects, revision) = list(&self.link, &self.path).await;
                self.revision = Some(revision);
                return Seen::Listed(objects, revision);
            };
            let line = self.line(revision).await;
            let event = line.as_deref().and_then(|line| serde_json::from_slice::<Event<'_>>(line).ok());
            let Some(Event { kind, object }) = event.filter(|event| event.kind != "ERROR") else {
                self.lost(line.is_some()).await;
                continue;
            };
            self.revision = Some(object.metadata.revision());
            match kind {
                "BOOKMARK" => {}
                "DELETED" => return Seen::Deleted(object),
                _ => return Seen::Applied(object),
            }
        }
    }

    async fn lost(&mut self, is_expired: bool) {
        (self.stream, self.unread) = Default::default();
        if is_expired {
            self.revision = None;
            self.link.ledger.relists.update(|count| count + 1);
        }
        self.link.back_off().await;
    }

    /// The next event; `None` when the watch has ended or cannot begin.
    async fn line(&mut self, revision: u64) -> Option<BytesMut> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.unread) {
                return Some(self.unread.split_to(end + 1));
            }
            if self.stream.is_none() {
                let path =
                    format!("{}watch=1&allowWatchBookmarks=true&resourceVersion={revision}", self.path);
                self.stream =
                    Some(self.link.send(&Method::GET, &path, JSON, Bytes::new()).await.ok()?.into_body());
            }
            self.unread.extend_from_slice(self.stream.as_mut()?.frame().await?.ok()?.data_ref()?);
        }
    }
}
