//! Converts errors to Kubernetes `Status` objects. This is the only place that maps errors to HTTP codes and
//! reasons.

use http::StatusCode;
use serde_json::{Map, Value, json};

use crate::error::{Error, FieldConflict, Target};
use crate::field::FieldError;

/// Upstream's `StatusReasonUnknown`, for which a `Status` has no `reason` field.
const REASON_UNKNOWN: &str = "";
/// The retry delay of a 429 response whose error has none of its own.
const DEFAULT_RETRY_AFTER_SECONDS: u32 = 1;

impl Error {
    /// The HTTP status code.
    pub fn code(&self) -> StatusCode {
        let (code, _) = self.classify();
        code
    }

    /// The machine-readable `reason` of the `Status`.
    pub fn reason(&self) -> &'static str {
        let (_, reason) = self.classify();
        reason
    }

    fn classify(&self) -> (StatusCode, &'static str) {
        match self {
            Self::NotFound(_) | Self::UnknownResource => (StatusCode::NOT_FOUND, "NotFound"),
            Self::AlreadyExists(_) => (StatusCode::CONFLICT, "AlreadyExists"),
            Self::Conflict { .. } | Self::ApplyConflict(_) => (StatusCode::CONFLICT, "Conflict"),
            Self::Invalid { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
            Self::BadRequest(_) | Self::Unstorable(_) => (StatusCode::BAD_REQUEST, "BadRequest"),
            Self::Forbidden { .. } | Self::ForbiddenPath { .. } => (StatusCode::FORBIDDEN, "Forbidden"),
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "Unauthorized"),
            Self::MethodNotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
            Self::TooLarge(_) | Self::TooComplex => (StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge"),
            Self::UnsupportedMediaType(_) => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType"),
            Self::NotAcceptable(_) => (StatusCode::NOT_ACCEPTABLE, "NotAcceptable"),
            Self::Expired(_) => (StatusCode::GONE, "Expired"),
            Self::Timeout { .. } => (StatusCode::GATEWAY_TIMEOUT, "Timeout"),
            Self::TooManyRequests(_) | Self::Disruption { .. } | Self::Overloaded { .. } => {
                (StatusCode::TOO_MANY_REQUESTS, "TooManyRequests")
            }
            Self::Refused(status) => classify_denial(status),
            Self::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            Self::Internal(_) | Self::Unreadable(_) => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
            // Like upstream, respond with 500 and no reason for unclassified errors.
            Self::Untyped(_) | Self::Conversion(_) => (StatusCode::INTERNAL_SERVER_ERROR, REASON_UNKNOWN),
        }
    }

    /// Converts the error to a `Status` object.
    pub fn status(&self) -> Value {
        if let Self::Refused(status) = self {
            return Value::clone(status);
        }
        let (code, reason) = self.classify();
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.to_string(), "code": code.as_u16(),
        });
        if reason != REASON_UNKNOWN {
            status["reason"] = reason.into();
        }
        let details = self.details();
        if !details.is_empty() || self.keeps_empty_details() {
            status["details"] = Value::Object(details);
        }
        status
    }

    /// Whether the `Status` has `"details": {}`, as upstream's does for these errors that name no object.
    fn keeps_empty_details(&self) -> bool {
        matches!(self, Self::UnknownResource | Self::MethodNotAllowed | Self::ForbiddenPath { .. })
    }

    /// Returns the number of seconds after which the client may retry, if any.
    pub fn retry_after(&self) -> Option<u32> {
        match self {
            Self::Timeout { retry_after, .. } | Self::Disruption { retry_after, .. } if *retry_after > 0 => {
                Some(*retry_after)
            }
            Self::Overloaded { retry_after } => Some(*retry_after),
            Self::TooManyRequests(_) => Some(DEFAULT_RETRY_AFTER_SECONDS),
            _ => None,
        }
    }

    fn details(&self) -> Map<String, Value> {
        let mut map = match self {
            Self::NotFound(target) | Self::AlreadyExists(target) | Self::Conflict { target, .. } => {
                target_details(target)
            }
            Self::Forbidden { target, terminating, .. } => forbidden_details(target, terminating.as_deref()),
            Self::Invalid { kind, group, name, errors } => invalid_details(kind, group, name, errors),
            Self::Timeout { too_large_version: true, .. } => object(json!({
                "causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}],
            })),
            Self::Disruption { message, .. } => {
                object(json!({"causes": [{"reason": "DisruptionBudget", "message": message}]}))
            }
            Self::ApplyConflict(conflicts) => object(json!({
                "causes": conflicts.iter().map(conflict_cause).collect::<Vec<_>>(),
            })),
            Self::Internal(message) | Self::Unreadable(message) => {
                object(json!({"causes": [{"message": message}]}))
            }
            _ => Map::new(),
        };
        if let Some(seconds) = self.retry_after() {
            map.insert("retryAfterSeconds".to_owned(), seconds.into());
        }
        map
    }
}

/// Returns the code of a `Status` from a webhook or policy, and its reason if that is a standard one for denials.
fn classify_denial(status: &Value) -> (StatusCode, &'static str) {
    const REASONS: [&str; 9] = [
        "BadRequest",
        "Conflict",
        "Forbidden",
        "Invalid",
        "MethodNotAllowed",
        "NotFound",
        "RequestEntityTooLarge",
        "TooManyRequests",
        "Unauthorized",
    ];
    let code = status.get("code").and_then(Value::as_u64).and_then(|code| u16::try_from(code).ok());
    let code = code.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::FORBIDDEN);
    let reason = REASONS.into_iter().find(|reason| status.get("reason").is_some_and(|given| given == reason));
    (code, reason.unwrap_or(REASON_UNKNOWN))
}

/// Builds the `Status` for a successful delete.
pub fn success(target: &Target, uid: &str) -> Value {
    let mut details = target_details(target);
    details.insert("uid".to_owned(), uid.into());
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
        "details": details,
    })
}

fn object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

fn target_details(target: &Target) -> Map<String, Value> {
    let fields = [("name", &target.name), ("group", &target.group), ("kind", &target.resource)];
    let given = fields.into_iter().filter(|(_, value)| !value.is_empty());
    given.map(|(key, value)| (key.to_owned(), value.as_str().into())).collect()
}

fn forbidden_details(target: &Target, terminating: Option<&str>) -> Map<String, Value> {
    let mut map = target_details(target);
    if let Some(namespace) = terminating {
        let cause = json!([{
            "reason": "NamespaceTerminating",
            "message": format!("namespace {namespace} is being terminated"),
            "field": "metadata.namespace",
        }]);
        map.insert("causes".to_owned(), cause);
    }
    map
}

fn conflict_cause(conflict: &FieldConflict) -> Value {
    let message = format!("conflict with {}", conflict.owner);
    json!({"reason": "FieldManagerConflict", "message": message, "field": conflict.field})
}

fn invalid_details(kind: &str, group: &str, name: &str, errors: &[FieldError]) -> Map<String, Value> {
    let mut map = target_details(&Target::new(group, kind, name));
    map.insert("causes".to_owned(), errors.iter().map(field_error_cause).collect());
    map
}

fn field_error_cause(error: &FieldError) -> Value {
    json!({"reason": error.reason(), "message": error.body(), "field": error.path})
}
