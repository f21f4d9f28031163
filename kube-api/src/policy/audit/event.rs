//! What an audit log says about a request.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use jiff::Timestamp;
use kube_api_schema::object::text;
use kube_api_storage::user::User;
use serde::{Serialize, Serializer};
use serde_json::Value;

/// How much is told about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[non_exhaustive]
pub enum Level {
    /// Nothing.
    None,
    /// Who, when, what about, and how it ended.
    Metadata,
    /// And the body of the request.
    Request,
    /// And that of the answer.
    RequestResponse,
}

/// How far a request is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[non_exhaustive]
pub enum Stage {
    /// It is known who asks for what, and nothing was done yet.
    RequestReceived,
    /// The answer to a long request (a watch, a log that is followed) begins.
    ResponseStarted,
    /// The answer is complete.
    ResponseComplete,
    /// The server has failed over it.
    Panic,
}

/// One event, of the kind `Event` in `audit.k8s.io/v1`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Event {
    /// How much it tells.
    pub level: Level,
    /// The audit ID, shared by all events of one request and sent in the `Audit-Id` response header.
    #[serde(rename = "auditID")]
    pub audit_id: String,
    /// When in the request's life it was made.
    pub stage: Stage,
    /// Path and parameters as the client has sent them.
    #[serde(rename = "requestURI")]
    pub request_uri: String,
    /// What the client wants to do, in the words of rules; the method in lower case for what is no resource.
    pub verb: String,
    /// Who asks.
    #[serde(serialize_with = "user")]
    pub user: User,
    /// For whom they ask, if for somebody else.
    #[serde(serialize_with = "acting", skip_serializing_if = "Option::is_none")]
    pub impersonated_user: Option<User>,
    /// The verb of the constrained impersonation that has allowed that, such as `impersonate:user-info`.
    #[serde(
        rename = "authenticationMetadata",
        serialize_with = "constrained",
        skip_serializing_if = "Option::is_none"
    )]
    pub impersonation_constraint: Option<String>,
    /// Where the request comes from: what proxies have said, and the other end of the connection last.
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    pub source_ips: Vec<IpAddr>,
    /// What the client calls itself; not to be trusted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
    /// What the request is about, if it is a resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_ref: Option<ObjectReference>,
    /// How it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_status: Option<ResponseStatus>,
    /// The request's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_object: Option<Value>,
    /// The answer's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_object: Option<Value>,
    /// When the request came.
    #[serde(serialize_with = "micros")]
    pub request_received_timestamp: Timestamp,
    /// When the stage began.
    #[serde(serialize_with = "micros")]
    pub stage_timestamp: Timestamp,
    /// What authorization and admission add.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The object or collection that a request is about. What is not known is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ObjectReference {
    /// Plural of the kind.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Where it is.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The uid that the client has sent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The group; empty for the core group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    /// The version of the group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    /// The version of the object that the client has sent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    /// The part of the object.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

/// How a request ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ResponseStatus {
    pub(super) metadata: Nothing,
    /// `Success` or `Failure`, if the answer says so.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// What went wrong, for people.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The machine-readable reason for the failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The details of the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Value>,
    /// The HTTP status code; 0 before there is one.
    #[serde(skip_serializing_if = "is_zero")]
    pub code: u16,
}

/// The metadata of a `Status`, which has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct Nothing {}

impl ResponseStatus {
    /// A code, and what a `Status` says besides.
    pub(super) fn new(code: u16, status: Option<&Value>) -> Self {
        let Some(status) = status else { return Self { code, ..Self::default() } };
        let part = |pointer| text(status, pointer).to_owned();
        let details = status.get("details").filter(|details| details.is_object()).cloned();
        let (status, message, reason) = (part("/status"), part("/message"), part("/reason"));
        Self { status, message, reason, details, code, ..Self::default() }
    }
}

fn constrained<S: Serializer>(verb: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("impersonationConstraint", verb)])
}

impl Event {
    /// The event as JSON, in one line.
    pub fn to_json(&self) -> Bytes {
        const HEAD: &[u8] = br#"{"kind":"Event","apiVersion":"audit.k8s.io/v1""#;
        let mut out = Vec::with_capacity(1024);
        out.extend_from_slice(HEAD);
        // All keys are texts, and writing to a Vec does not fail.
        let _ = serde_json::to_writer(&mut out, self);
        if let Some(open) = out.get_mut(HEAD.len()) {
            *open = b',';
        }
        out.into()
    }
}

fn user<S: Serializer>(user: &User, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Info<'u> {
        #[serde(skip_serializing_if = "str::is_empty")]
        username: &'u str,
        #[serde(skip_serializing_if = "str::is_empty")]
        uid: &'u str,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        groups: &'u [String],
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        extra: &'u BTreeMap<String, Vec<String>>,
    }
    Info { username: &user.name, uid: &user.uid, groups: &user.groups, extra: &user.extra }
        .serialize(serializer)
}

fn acting<S: Serializer>(somebody: &Option<User>, serializer: S) -> Result<S::Ok, S::Error> {
    match somebody {
        Some(somebody) => user(somebody, serializer),
        None => serializer.serialize_none(),
    }
}

fn micros<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.6}"))
}

fn is_zero(code: &u16) -> bool {
    *code == 0
}
