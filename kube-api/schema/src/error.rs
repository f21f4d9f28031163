//! Errors of API requests, grouped by how a client can react to them.

use std::collections::HashSet;
use std::fmt;

use crate::budget::MemoryBudgetExceeded;
use crate::decode_error::DecodeError;
use crate::field::FieldError;

/// The result of an API request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The object that a request refers to, displayed in messages as `deployments.apps "web"`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    /// API group; empty for the core group.
    pub group: String,
    /// Plural resource name.
    pub resource: String,
    /// Object name; empty for a whole collection.
    pub name: String,
}

impl Target {
    /// Identifies an object by its API group, resource and name.
    pub fn new(group: impl Into<String>, resource: impl Into<String>, name: impl Into<String>) -> Self {
        Self { group: group.into(), resource: resource.into(), name: name.into() }
    }

    /// Returns the group-qualified resource, such as `deployments.apps`.
    pub fn group_resource(&self) -> String {
        if self.group.is_empty() {
            self.resource.clone()
        } else {
            format!("{}.{}", self.resource, self.group)
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.group_resource())?;
        if self.name.is_empty() { Ok(()) } else { write!(f, " {:?}", self.name) }
    }
}

/// A server-side apply conflict: a field that the request would change, but that another field manager owns.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FieldConflict {
    /// The owning field manager, as formatted in messages: `"kubectl-edit" using apps/v1`.
    pub owner: String,
    /// The field path, such as `.spec.replicas`.
    pub field: String,
}

impl FieldConflict {
    /// Creates a conflict with the field manager `owner` over `field`.
    pub fn new(owner: String, field: String) -> Self {
        Self { owner, field }
    }
}

/// An error from an API request. The messages match upstream's, which clients rely on.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The object does not exist.
    #[error("{0} not found")]
    NotFound(Target),
    /// The server does not serve the requested resource.
    #[error("the server could not find the requested resource")]
    UnknownResource,
    /// An object with this name already exists.
    #[error("{0} already exists")]
    AlreadyExists(Target),
    /// A precondition such as the resourceVersion does not hold. The client should re-read the object and retry.
    #[error("Operation cannot be fulfilled on {target}: {detail}")]
    Conflict {
        /// The object that the request refers to.
        target: Target,
        /// A description of the conflict.
        detail: String,
    },
    /// A server-side apply would change fields that other managers own. The client can force the apply or
    /// omit those fields.
    #[error("{}", format_conflicts(.0))]
    ApplyConflict(Vec<FieldConflict>),
    /// A server-side apply configuration does not match its kind's schema.
    #[error("{0}")]
    Untyped(String),
    /// The object failed validation.
    #[error("{}", format_invalid(kind, group, name, errors))]
    Invalid {
        /// The object's kind.
        kind: String,
        /// The object's API group.
        group: String,
        /// The object's name.
        name: String,
        /// The validation errors, per field.
        errors: Vec<FieldError>,
    },
    /// The object is too large for the store.
    #[error("{0}")]
    Unstorable(String),
    /// The request is malformed, and retrying will not help.
    #[error("{0}")]
    BadRequest(String),
    /// The client is not allowed to perform the request.
    #[error("{target} is forbidden: {detail}")]
    Forbidden {
        /// The object or collection that the request refers to.
        target: Target,
        /// The reason for the denial.
        detail: String,
        /// The terminating namespace, if that is the reason for the denial.
        terminating: Option<String>,
    },
    /// The client is not allowed to access a non-resource URL.
    #[error("forbidden: User {user:?} cannot {verb} path {path:?}")]
    ForbiddenPath {
        /// The user's name.
        user: String,
        /// HTTP method in lower case.
        verb: String,
        /// The request path.
        path: String,
    },
    /// The client is not authenticated.
    #[error("Unauthorized")]
    Unauthorized,
    /// The resource exists but does not support this verb.
    #[error("the server does not allow this method on the requested resource")]
    MethodNotAllowed,
    /// The body is larger than the limit, in bytes.
    #[error("Request entity too large: limit is {0}")]
    TooLarge(usize),
    /// The body is within the size limit, but exceeds the memory budget once decoded and defaulted.
    #[error("Request entity too large: {}", MemoryBudgetExceeded)]
    TooComplex,
    /// The body's content type is not supported.
    #[error("{0}")]
    UnsupportedMediaType(String),
    /// The server cannot produce any media type in the `Accept` header.
    #[error("only the following media types are accepted: {0}")]
    NotAcceptable(String),
    /// The resourceVersion is too old, so the client must relist.
    #[error("{0}")]
    Expired(String),
    /// The request timed out, or its resourceVersion does not exist yet.
    #[error("{message}")]
    Timeout {
        /// A description of the operation that timed out.
        message: String,
        /// The number of seconds to wait before retrying.
        retry_after: u32,
        /// Whether the requested resourceVersion is newer than the server's.
        too_large_version: bool,
    },
    /// There are too many concurrent requests. The client should back off and retry.
    #[error("{0}")]
    TooManyRequests(String),
    /// The request's API Priority and Fairness priority level has no free seats.
    #[error("Too many requests, please try again later.")]
    Overloaded {
        /// The number of seconds to wait before retrying.
        retry_after: u32,
    },
    /// Evicting the pod now would violate its `PodDisruptionBudget`.
    #[error("Cannot evict pod as it would violate the pod's disruption budget.")]
    Disruption {
        /// The reason why the PodDisruptionBudget does not allow the eviction.
        message: String,
        /// The number of seconds to wait before retrying, or 0 to retry whenever the PodDisruptionBudget allows.
        retry_after: u32,
    },
    /// An admission webhook or policy denied the request with this `Status`.
    #[error("{}", .0.get("message").and_then(serde_json::Value::as_str).unwrap_or("refused without explanation"))]
    Refused(Box<serde_json::Value>),
    /// The store or a node is temporarily unreachable.
    #[error("{0}")]
    Unavailable(String),
    /// An object could not be converted to the requested API version.
    #[error("{0}")]
    Conversion(String),
    /// A stored object is corrupt or unreadable, and retrying will not help.
    #[error("Internal error occurred: {0}")]
    Unreadable(String),
    /// An internal server error.
    #[error("Internal error occurred: {0}")]
    Internal(String),
}

/// Formats server-side apply conflicts, grouped by field manager.
fn format_conflicts(conflicts: &[FieldConflict]) -> String {
    if let [FieldConflict { owner, field }] = conflicts {
        return format!("Apply failed with 1 conflict: conflict with {owner}: {field}");
    }

    let mut lines = Vec::new();
    let mut previous_owner = None;
    for FieldConflict { owner, field } in conflicts {
        if previous_owner != Some(owner) {
            lines.push(format!("conflicts with {owner}:"));
            previous_owner = Some(owner);
        }
        lines.push(format!("- {field}"));
    }
    format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.join("\n"))
}

/// Formats validation errors, showing each distinct message once.
fn format_invalid(kind: &str, group: &str, name: &str, errors: &[FieldError]) -> String {
    let kind = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };

    let mut seen = HashSet::new();
    let mut lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
    lines.retain(|line| seen.insert(line.clone()));

    match lines.as_slice() {
        [one] => format!("{kind} {name:?} is invalid: {one}"),
        _ => format!("{kind} {name:?} is invalid: [{}]", lines.join(", ")),
    }
}

impl Error {
    /// Creates a 400 error for a malformed request.
    pub fn bad_request(message: impl fmt::Display) -> Self {
        Self::BadRequest(message.to_string())
    }

    /// Creates a 500 error.
    pub fn internal(message: impl fmt::Display) -> Self {
        Self::Internal(message.to_string())
    }

    /// Creates the 403 error with which an admission plugin rejects a request.
    ///
    /// ```
    /// # use kube_api_schema::error::{Error, Target};
    /// let error = Error::forbidden(Target::new("", "pods", "web"), "the image has no tag");
    /// assert_eq!(error.to_string(), r#"pods "web" is forbidden: the image has no tag"#);
    /// ```
    pub fn forbidden(target: Target, detail: impl fmt::Display) -> Self {
        Self::Forbidden { target, detail: detail.to_string(), terminating: None }
    }

    /// Creates the 409 error for a write that is based on an old `resourceVersion`.
    pub fn modified(target: Target) -> Self {
        let detail =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::Conflict { target, detail: detail.to_owned() }
    }
}

impl DecodeError {
    /// Converts this into a request error, with `prefix` before the decoder's message.
    pub fn to_request_error(&self, prefix: &str) -> Error {
        match self {
            Self::TooLarge => Error::TooComplex,
            error => Error::BadRequest(format!("{prefix}{error}")),
        }
    }
}

impl From<MemoryBudgetExceeded> for Error {
    fn from(_: MemoryBudgetExceeded) -> Self {
        Self::TooComplex
    }
}

impl From<kube_store::Error> for Error {
    fn from(error: kube_store::Error) -> Self {
        use kube_store::Error as Store;
        match error {
            Store::Compacted { .. } => {
                Self::Expired("The resourceVersion for the provided list is too old.".to_owned())
            }
            Store::FutureRevision { requested, current } => Self::too_large_version(requested, current),
            // etcd does not report the sizes.
            Store::Invalid(kube_store::InvalidRequest::TooLarge { found: 0, .. }) => {
                Self::Unstorable("etcdserver: request is too large".to_owned())
            }
            Store::Invalid(kube_store::InvalidRequest::TooLarge { found, limit }) => {
                Self::Unstorable(format!("etcdserver: request is too large: {found} bytes, at most {limit}"))
            }
            Store::Corrupt { what } => Self::Unreadable(what),
            Store::NoSpace { .. } => Self::Unavailable(format!(
                "the cluster's store is full, so objects must be deleted or its quota raised: {error}"
            )),
            Store::NotLeader { .. } | Store::Unavailable { .. } => Self::Unavailable(error.to_string()),
            other => Self::Internal(other.to_string()),
        }
    }
}

impl Error {
    /// Creates the 504 error for a `resourceVersion` that the store has not reached.
    pub fn too_large_version(requested: i64, current: i64) -> Self {
        let message = format!("Timeout: Too large resource version: {requested}, current: {current}");
        Self::Timeout { message, retry_after: 1, too_large_version: true }
    }
}
