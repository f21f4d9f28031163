//! What the steps know of a request.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderValue, Method};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::selector::FieldSelector;
use kube_api_storage::request::{Query, RequestInfo, Verb};
use kube_api_storage::user::User;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::policy::audit::Trail;
use crate::policy::flow::{Schema, Seat};
use crate::server::{Inner, node};

/// Bytes of an audit id that a client may give.
const MAX_AUDIT_ID: usize = 256;

/// A request that is not yet routed. What is wrong with its address or its sender ends it only once the audit log knows of it.
#[derive(Debug)]
pub(super) struct Arrival<'r> {
    pub(super) parts: Parts,
    pub(super) info: Result<RequestInfo>,
    pub(super) fields: FieldSelector,
    pub(super) user: Result<User>,
    /// Its place among those in flight, or among those of its priority.
    pub(super) places: (Option<OwnedSemaphorePermit>, Option<Seat>),
    pub(super) record: &'r mut Record,
}

/// What is left of a request when it has its answer.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) audit_id: String,
    pub(super) started: Instant,
    pub(super) method: Method,
    pub(super) accept: Option<HeaderValue>,
    pub(super) is_dry_run: bool,
    pub(super) label: Option<RequestInfo>,
    pub(super) trail: Trail,
    pub(super) schema: Option<Arc<Schema>>,
    /// How long it waited for a place.
    pub(super) waited: Duration,
}

impl<'r> Arrival<'r> {
    pub(super) fn new(parts: Parts, record: &'r mut Record) -> Self {
        let mut info =
            RequestInfo::parse(&parts.method, parts.uri.path(), parts.uri.query().unwrap_or_default());
        let fields = info.as_mut().map(|info| selected(info, &parts)).unwrap_or_default();
        if let Some(info) = info.as_mut().ok().filter(|info| node::counts_as_session(info, &parts)) {
            info.verb = Verb::Create;
        }
        Self { parts, info, fields, user: Err(Error::Unauthorized), places: (None, None), record }
    }
}

/// Takes out what a step puts back unless it refuses.
pub(super) fn take<T>(known: &mut Result<T>) -> Result<T> {
    std::mem::replace(known, Err(Error::Unauthorized))
}

impl Record {
    pub(super) fn new(server: &Inner, parts: &Parts) -> Self {
        Self {
            audit_id: audit_id(parts).unwrap_or_else(|| server.registry.uid()),
            started: Instant::now(),
            method: parts.method.clone(),
            accept: parts.headers.get(http::header::ACCEPT).cloned(),
            is_dry_run: parts.uri.query().is_some_and(|query| query.contains("dryRun=All")),
            label: None,
            trail: Trail::default(),
            schema: None,
            waited: Duration::ZERO,
        }
    }
}

/// The id that a server before this one has given to the request, if it is one.
fn audit_id(parts: &Parts) -> Option<String> {
    let given = parts.headers.get("audit-id")?.to_str().ok()?;
    (!given.is_empty() && given.len() <= MAX_AUDIT_ID).then(|| given.to_owned())
}

/// What the objects of a collection are limited to. A list or watch of exactly one name is authorized as being about that name.
fn selected(info: &mut RequestInfo, parts: &Parts) -> FieldSelector {
    let is_collection = matches!(info.verb, Verb::List | Verb::Watch | Verb::DeleteCollection);
    if !info.is_resource || !is_collection {
        return FieldSelector::default();
    }
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let selector = FieldSelector::parse(query.text("fieldSelector")).unwrap_or_default();
    if info.name.is_empty()
        && info.verb != Verb::DeleteCollection
        && let Some(name) = selector.exact("metadata.name")
        && !name.contains(['/', '%'])
    {
        info.name = name.to_owned();
    }
    selector
}
