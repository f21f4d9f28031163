//! The audit event types of `audit.k8s.io/v1`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use jiff::Timestamp;
use kube_api_http::user::User;
use kube_api_schema::object::text;
use serde::{Serialize, Serializer};
use serde_json::Value;

/// The audit level, which sets how much of a request is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[non_exhaustive]
pub enum Level {
    /// Records no events.
    None,
    /// Records request metadata (user, time, resource, verb and response status), but no bodies.
    Metadata,
    /// Records the metadata and the request body.
    Request,
    /// Records the metadata and both the request and the response body.
    RequestResponse,
}

/// The stage of request handling at which an audit event is generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[non_exhaustive]
pub enum Stage {
    /// The request has been received and authenticated, but not yet handled.
    RequestReceived,
    /// The response to a long-running request, such as a watch or a followed log, has started.
    ResponseStarted,
    /// The response is complete.
    ResponseComplete,
    /// The handler panicked.
    Panic,
}

/// An audit event: the kind `Event` in `audit.k8s.io/v1`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Event {
    /// The audit level at which the event was generated.
    pub level: Level,
    /// The audit ID, shared by all events of one request and sent in the `Audit-Id` response header.
    #[serde(rename = "auditID")]
    pub audit_id: String,
    /// The request stage at which the event was generated.
    pub stage: Stage,
    /// The request's path and query, as sent by the client.
    #[serde(rename = "requestURI")]
    pub request_uri: String,
    /// The Kubernetes verb, or the lower-case HTTP method for a non-resource request.
    pub verb: String,
    /// The authenticated user.
    #[serde(serialize_with = "user_info")]
    pub user: User,
    /// The impersonated user, if any.
    #[serde(serialize_with = "optional_user_info", skip_serializing_if = "Option::is_none")]
    pub impersonated_user: Option<User>,
    /// The constrained impersonation verb that allowed the impersonation, such as `impersonate:user-info`.
    #[serde(
        rename = "authenticationMetadata",
        serialize_with = "authentication_metadata",
        skip_serializing_if = "Option::is_none"
    )]
    pub impersonation_constraint: Option<String>,
    /// The source IPs: those reported by proxy headers first, and the connection's peer address last.
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    pub source_ips: Vec<IpAddr>,
    /// The client's `User-Agent` header, which is untrusted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
    /// The object or collection that the request targets, for a resource request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_ref: Option<ObjectReference>,
    /// The status of the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_status: Option<ResponseStatus>,
    /// The request body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_object: Option<Value>,
    /// The response body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_object: Option<Value>,
    /// The time when the request arrived.
    #[serde(serialize_with = "micros")]
    pub request_received_timestamp: Timestamp,
    /// The time when the request reached this stage.
    #[serde(serialize_with = "micros")]
    pub stage_timestamp: Timestamp,
    /// The annotations added by authorization and admission.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The object or collection that a request targets. Unknown fields are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ObjectReference {
    /// The plural resource name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// The object's namespace.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The object's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The UID in the request body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The API group, or empty for the core group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    /// The API version within the group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    /// The resourceVersion in the request body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    /// The subresource, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

/// The response status recorded in an audit event.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ResponseStatus {
    pub(super) metadata: EmptyMetadata,
    /// `Success` or `Failure`, if the response is a `Status`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// A human-readable description of the failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The machine-readable reason for the failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The details of the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Value>,
    /// The HTTP status code, or 0 before a response exists.
    #[serde(skip_serializing_if = "is_zero")]
    pub code: u16,
}

/// The always empty `metadata` of a `Status`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct EmptyMetadata {}

impl ResponseStatus {
    /// Builds a response status from an HTTP code and an optional `Status` body.
    pub(super) fn new(code: u16, status: Option<&Value>) -> Self {
        let Some(status) = status else { return Self { code, ..Self::default() } };
        Self {
            metadata: EmptyMetadata {},
            status: text(status, "/status").to_owned(),
            message: text(status, "/message").to_owned(),
            reason: text(status, "/reason").to_owned(),
            details: status.get("details").filter(|details| details.is_object()).cloned(),
            code,
        }
    }
}

impl Event {
    /// Serializes the event as a single line of JSON.
    pub fn to_json(&self) -> Bytes {
        const INITIAL_CAPACITY: usize = 1024;

        let typed = TypedEvent { kind: "Event", api_version: "audit.k8s.io/v1", event: self };
        let mut out = Vec::with_capacity(INITIAL_CAPACITY);

        // Serialization cannot fail: all keys are strings, and the output is a `Vec`.
        let _ = serde_json::to_writer(&mut out, &typed);
        out.into()
    }
}

/// An event with the type fields that precede it on the wire.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TypedEvent<'e> {
    kind: &'static str,
    api_version: &'static str,
    #[serde(flatten)]
    event: &'e Event,
}

fn authentication_metadata<S: Serializer>(verb: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("impersonationConstraint", verb)])
}

fn user_info<S: Serializer>(user: &User, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct UserInfo<'u> {
        #[serde(skip_serializing_if = "str::is_empty")]
        username: &'u str,
        #[serde(skip_serializing_if = "str::is_empty")]
        uid: &'u str,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        groups: &'u [String],
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        extra: &'u BTreeMap<String, Vec<String>>,
    }
    UserInfo { username: &user.name, uid: &user.uid, groups: &user.groups, extra: &user.extra }
        .serialize(serializer)
}

fn optional_user_info<S: Serializer>(user: &Option<User>, serializer: S) -> Result<S::Ok, S::Error> {
    match user {
        Some(user) => user_info(user, serializer),
        None => serializer.serialize_none(),
    }
}

fn micros<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.6}"))
}

fn is_zero(code: &u16) -> bool {
    *code == 0
}
