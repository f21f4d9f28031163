//! What can go wrong with a request, grouped by what the client can do about it.

use std::collections::HashSet;
use std::fmt;

use crate::budget::Exceeded;
use crate::decode::DecodeError;
use crate::field::FieldError;

/// Result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The object a request was about, as messages name it: `deployments.apps "web"`.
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
    /// The object of this name.
    pub fn new(group: impl Into<String>, resource: impl Into<String>, name: impl Into<String>) -> Self {
        Self { group: group.into(), resource: resource.into(), name: name.into() }
    }

    /// `deployments.apps`.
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

/// A field that an applied configuration would change although somebody else owns it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FieldConflict {
    /// Who owns it, as messages say it: `"kubectl-edit" using apps/v1`.
    pub owner: String,
    /// The field: `.spec.replicas`.
    pub field: String,
}

impl FieldConflict {
    /// The conflict with a field manager about one field.
    pub fn new(owner: String, field: String) -> Self {
        Self { owner, field }
    }
}

/// Why a request was not answered as asked. The texts are the ones Kubernetes' clients know.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The object does not exist.
    #[error("{0} not found")]
    NotFound(Target),
    /// There is no such resource.
    #[error("the server could not find the requested resource")]
    UnknownResource,
    /// There is an object of this name.
    #[error("{0} already exists")]
    AlreadyExists(Target),
    /// The object is not what the request expects: read it and try again.
    #[error("Operation cannot be fulfilled on {target}: {detail}")]
    Conflict {
        /// Which object.
        target: Target,
        /// What differs.
        detail: String,
    },
    /// An applied configuration changes what others own: force it, or leave it to them.
    #[error("{}", conflicts(.0))]
    ApplyConflict(Vec<FieldConflict>),
    /// An applied configuration is not of its kind's type.
    #[error("{0}")]
    Untyped(String),
    /// The object breaks rules of its kind.
    #[error("{}", invalid(kind, group, name, errors))]
    Invalid {
        /// Kind of the object.
        kind: String,
        /// Its group.
        group: String,
        /// Its name.
        name: String,
        /// Which rules, field by field.
        errors: Vec<FieldError>,
    },
    /// The store takes no object of this size.
    #[error("{0}")]
    Unstorable(String),
    /// The request does not make sense; repeating it does not help.
    #[error("{0}")]
    BadRequest(String),
    /// The client is not allowed to do this.
    #[error("{target} is forbidden: {detail}")]
    Forbidden {
        /// What it wanted.
        target: Target,
        /// Why not.
        detail: String,
        /// The namespace that is being deleted, when that is the reason.
        terminating: Option<String>,
    },
    /// A path that is no resource is not allowed.
    #[error("forbidden: User {user:?} cannot {verb} path {path:?}")]
    ForbiddenPath {
        /// Who.
        user: String,
        /// HTTP method in lower case.
        verb: String,
        /// The path.
        path: String,
    },
    /// It is not known who the client is.
    #[error("Unauthorized")]
    Unauthorized,
    /// The resource exists and cannot be asked for this.
    #[error("the server does not allow this method on the requested resource")]
    MethodNotAllowed,
    /// The body is larger than the limit, in bytes.
    #[error("Request entity too large: limit is {0}")]
    TooLarge(usize),
    /// The body is within the limit, but what it becomes when it is decoded and defaulted is not.
    #[error("Request entity too large: {}", Exceeded)]
    TooComplex,
    /// The body's content type is not understood.
    #[error("{0}")]
    UnsupportedMediaType(String),
    /// Nothing the client accepts can be produced.
    #[error("only the following media types are accepted: {0}")]
    NotAcceptable(String),
    /// The revision is too old: list again.
    #[error("{0}")]
    Expired(String),
    /// It took too long, or the revision does not exist yet.
    #[error("{message}")]
    Timeout {
        /// What was waited for.
        message: String,
        /// Seconds after which to try again.
        retry_after: u32,
        /// Whether the resourceVersion lies ahead.
        too_large_version: bool,
    },
    /// Too much at once: wait and repeat.
    #[error("{0}")]
    TooManyRequests(String),
    /// There are more requests of this priority than places for them.
    #[error("Too many requests, please try again later.")]
    Overloaded {
        /// Seconds after which to try again.
        retry_after: u32,
    },
    /// The pod's disruption budget does not allow that it is evicted now.
    #[error("Cannot evict pod as it would violate the pod's disruption budget.")]
    Disruption {
        /// What the budget lacks.
        message: String,
        /// Seconds after which to try again; 0: whenever the budget allows it.
        retry_after: u32,
    },
    /// A webhook or a policy refuses the write, and says with which `Status`.
    #[error("{}", .0.get("message").and_then(serde_json::Value::as_str).unwrap_or("refused without explanation"))]
    Refused(Box<serde_json::Value>),
    /// The store or a node cannot be reached now.
    #[error("{0}")]
    Unavailable(String),
    /// Nobody can rewrite an object into the version that is asked for, and why.
    #[error("{0}")]
    Conversion(String),
    /// What is stored cannot be read, and waiting does not help.
    #[error("Internal error occurred: {0}")]
    Unreadable(String),
    /// A fault of the server.
    #[error("Internal error occurred: {0}")]
    Internal(String),
}

/// The fields by owner.
fn conflicts(conflicts: &[FieldConflict]) -> String {
    if let [FieldConflict { owner, field }] = conflicts {
        return format!("Apply failed with 1 conflict: conflict with {owner}: {field}");
    }
    let mut text = format!("Apply failed with {} conflicts: ", conflicts.len());
    let mut lines: Vec<String> = Vec::new();
    for group in conflicts.chunk_by(|a, b| a.owner == b.owner) {
        lines.extend(group.first().map(|first| format!("conflicts with {}:", first.owner)));
        lines.extend(group.iter().map(|conflict| format!("- {}", conflict.field)));
    }
    text.push_str(&lines.join("\n"));
    text
}

fn invalid(kind: &str, group: &str, name: &str, errors: &[FieldError]) -> String {
    let kind = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
    let mut known = HashSet::new();
    let lines = errors.iter().map(ToString::to_string).filter(|line| known.insert(line.clone()));
    let lines: Vec<String> = lines.collect();
    match lines.as_slice() {
        [one] => format!("{kind} {name:?} is invalid: {one}"),
        _ => format!("{kind} {name:?} is invalid: [{}]", lines.join(", ")),
    }
}

impl Error {
    #[doc(hidden)]
    pub fn bad_request(message: impl fmt::Display) -> Self {
        Self::BadRequest(message.to_string())
    }

    /// A body that cannot be decoded, with what stands before the decoder's words.
    #[doc(hidden)]
    pub fn undecodable(prefix: &str, error: &DecodeError) -> Self {
        match error {
            DecodeError::TooLarge => Self::TooComplex,
            error => Self::BadRequest(format!("{prefix}{error}")),
        }
    }

    #[doc(hidden)]
    pub fn internal(message: impl fmt::Display) -> Self {
        Self::Internal(message.to_string())
    }

    #[doc(hidden)]
    pub fn forbidden(target: Target, detail: impl fmt::Display) -> Self {
        Self::Forbidden { target, detail: detail.to_string(), terminating: None }
    }

    #[doc(hidden)]
    pub fn modified(target: Target) -> Self {
        let detail =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::Conflict { target, detail: detail.to_owned() }
    }
}

impl From<Exceeded> for Error {
    fn from(_: Exceeded) -> Self {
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
            Store::Invalid(kube_store::InvalidRequest::TooLarge { found, limit }) => {
                Self::Unstorable(format!("etcdserver: request is too large: {found} bytes, at most {limit}"))
            }
            Store::Corrupt { what } => Self::Unreadable(what),
            Store::NoSpace { .. } | Store::NotLeader { .. } | Store::Unavailable { .. } => {
                Self::Unavailable(error.to_string())
            }
            other => Self::Internal(other.to_string()),
        }
    }
}

impl Error {
    #[doc(hidden)]
    pub fn too_large_version(requested: i64, current: i64) -> Self {
        let message = format!("Timeout: Too large resource version: {requested}, current: {current}");
        Self::Timeout { message, retry_after: 1, too_large_version: true }
    }
}
