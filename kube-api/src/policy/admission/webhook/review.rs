//! Builds `AdmissionReview` requests and validates the webhook's responses.

use std::ops::Range;

use kube_api_schema::nesting;
use kube_api_schema::object::{list, text};
use kube_api_values::base64;
use serde::Deserialize;
use serde_json::{Value, json};

use super::WebhookType;
use super::error::ResponseError;

/// The status codes that a denial may have. Any other is replaced with the default.
const DENIAL_CODES: Range<u64> = 400..600;
const DEFAULT_DENIAL_CODE: u64 = 400;

/// The parsed `response` of an `AdmissionReview`.
#[derive(Debug, Default)]
pub(super) struct AdmissionResponse {
    pub(super) allowed: bool,
    /// The `Status` that explains a denial.
    pub(super) status: Option<Value>,
    /// The JSON patch, or empty if there is none.
    pub(super) patch: Vec<u8>,
    /// The `patchType`, if the patch has another than `JSONPatch`.
    pub(super) unsupported_patch_type: Option<String>,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: Vec<(String, String)>,
}

/// A version of `AdmissionReview` that the server can send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewVersion {
    V1,
    V1Beta1,
}

impl ReviewVersion {
    /// Parses an entry of `admissionReviewVersions`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        match name {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        }
    }

    fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

/// Builds the `AdmissionReview` for a request.
pub(super) fn build_request(
    version: ReviewVersion,
    uid: &str,
    mut request: Value,
    object: Value,
    old: Value,
) -> Value {
    request["uid"] = uid.into();
    request["object"] = object;
    request["oldObject"] = old;
    json!({"kind": "AdmissionReview", "apiVersion": version.api_version(), "request": request})
}

/// Parses and validates a webhook's response. Errors use upstream's messages.
pub(super) fn parse_response(
    version: ReviewVersion,
    uid: &str,
    webhook_type: WebhookType,
    body: &[u8],
) -> Result<AdmissionResponse, ResponseError> {
    let review = nesting::parse(body)?;
    let response = &review["response"];
    if !response.is_object() {
        return Err(ResponseError::Absent);
    }

    // A `v1beta1` response need not repeat the UID and the kind, nor name its patch type.
    let is_v1 = version == ReviewVersion::V1;
    if is_v1 {
        check_uid_and_kind(&review, uid)?;
        check_patch_fields(response, webhook_type)?;
    }

    // The patch of a denial is not decoded, so that a malformed one cannot turn the denial into a failed call.
    let allowed = response["allowed"] == true;
    let is_mutating = webhook_type == WebhookType::Mutating;
    let patch = if is_mutating && allowed { decode_patch(&response["patch"])? } else { Vec::new() };

    let patch_type = text(response, "/patchType");
    let is_unsupported = is_v1 && !patch.is_empty() && patch_type != "JSONPatch";

    // Another mistyped field counts as absent. As a failed call, `failurePolicy` could discard a denial or a patch.
    let warnings = list(response, "/warnings").iter().filter_map(Value::as_str);
    Ok(AdmissionResponse {
        allowed,
        status: response.get("status").filter(|status| status.is_object()).cloned(),
        patch,
        unsupported_patch_type: if is_unsupported { Some(patch_type.to_owned()) } else { None },
        warnings: warnings.filter(|warning| !warning.is_empty()).map(str::to_owned).collect(),
        annotations: audit_annotations(response),
    })
}

fn check_uid_and_kind(review: &Value, uid: &str) -> Result<(), ResponseError> {
    let found = text(review, "/response/uid");
    if found != uid {
        return Err(ResponseError::WrongUid { expected: uid.to_owned(), found: found.to_owned() });
    }

    let api_version = text(review, "/apiVersion");
    let kind = text(review, "/kind");
    if api_version != "admission.k8s.io/v1" || kind != "AdmissionReview" {
        return Err(ResponseError::WrongKind { api_version: api_version.to_owned(), kind: kind.to_owned() });
    }
    Ok(())
}

/// Checks that `patch` and `patchType` occur only together, and only from a mutating webhook.
fn check_patch_fields(response: &Value, webhook_type: WebhookType) -> Result<(), ResponseError> {
    let has_patch = match &response["patch"] {
        Value::String(encoded) => !encoded.is_empty(),
        other => byte_array(other).is_some_and(|bytes| !bytes.is_empty()),
    };
    let has_patch_type = !response["patchType"].is_null();

    match webhook_type {
        WebhookType::Validating if has_patch => Err(ResponseError::NotMutating { field: "patch" }),
        WebhookType::Validating if has_patch_type => Err(ResponseError::NotMutating { field: "patchType" }),
        WebhookType::Mutating if has_patch && !has_patch_type => Err(ResponseError::MissingPatchType),
        WebhookType::Mutating if has_patch_type && !has_patch => Err(ResponseError::MissingPatch),
        _ => Ok(()),
    }
}

fn decode_patch(patch: &Value) -> Result<Vec<u8>, ResponseError> {
    match patch {
        Value::Null => Ok(Vec::new()),
        Value::String(encoded) => base64::decode(encoded).map_err(ResponseError::PatchEncoding),
        other => byte_array(other).ok_or(ResponseError::PatchNotBytes),
    }
}

/// Returns the bytes if `value` is an array of them. Go also reads bytes from an array of numbers, which is what
/// webhooks built on kube-rs send.
fn byte_array(value: &Value) -> Option<Vec<u8>> {
    Vec::<u8>::deserialize(value).ok()
}

/// Returns the `auditAnnotations` whose values are strings.
fn audit_annotations(response: &Value) -> Vec<(String, String)> {
    let Some(annotations) = response["auditAnnotations"].as_object() else { return Vec::new() };
    annotations.iter().filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// Builds the `Status` for a denied request, with the webhook's name in the message.
pub(super) fn denial_status(webhook: &str, status: Option<Value>) -> Value {
    let mut status = status.unwrap_or_else(|| json!({}));
    let explanation = match text(&status, "/message") {
        "" => text(&status, "/reason"),
        message => message,
    };
    let message = if explanation.is_empty() {
        format!("admission webhook {webhook:?} denied the request without explanation")
    } else {
        format!("admission webhook {webhook:?} denied the request: {explanation}")
    };

    // Whatever the webhook sent, the client must get a well-formed failure.
    let code = status["code"].as_u64().filter(|code| DENIAL_CODES.contains(code));
    status["kind"] = "Status".into();
    status["apiVersion"] = "v1".into();
    status["status"] = "Failure".into();
    status["message"] = message.into();
    status["code"] = code.unwrap_or(DEFAULT_DENIAL_CODE).into();
    if !status.get("metadata").is_some_and(Value::is_object) {
        status["metadata"] = json!({});
    }
    status
}

#[cfg(test)]
mod tests {
    use super::WebhookType::{Mutating, Validating};
    use super::*;

    /// Returns whether a response allows the request, or the error message.
    fn parse(webhook_type: WebhookType, response: Value) -> Result<bool, String> {
        let review =
            json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        parse_response(ReviewVersion::V1, "u", webhook_type, review.to_string().as_bytes())
            .map(|answer| answer.allowed)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn admission_webhook_response_is_validated() {
        assert_eq!(
            parse(Mutating, json!({"uid": "u", "allowed": true, "patch": "W10=", "patchType": "JSONPatch"})),
            Ok(true)
        );
        assert_eq!(parse(Validating, json!({"uid": "u"})), Ok(false));
        assert_eq!(parse(Mutating, json!({"uid": "u", "patch": "W10=", "patchType": "Merge"})), Ok(false));
        for denial in [
            json!({"uid": "u", "allowed": false, "status": "no"}),
            json!({"uid": "u", "allowed": "false"}),
            json!({"uid": "u", "warnings": "one"}),
            json!({"uid": "u", "allowed": false, "patch": "%", "patchType": "JSONPatch"}),
        ] {
            assert_eq!(parse(Mutating, denial), Ok(false));
        }
        let not_a_list = json!({"uid": "u", "allowed": true, "patch": "e30=", "patchType": "JSONPatch"});
        assert_eq!(parse(Mutating, not_a_list), Ok(true), "it fails when applied, under any failure policy");
        assert_eq!(parse(Validating, json!({"uid": "u", "allowed": true, "status": "ok"})), Ok(true));
        for (webhook_type, response, reason) in [
            (Mutating, json!(null), "webhook response was absent"),
            (Mutating, json!({"uid": "x"}), "expected response.uid=\"u\", got \"x\""),
            (
                Mutating,
                json!({"uid": "u", "patch": "W10="}),
                "webhook returned response.patch but not response.patchType",
            ),
            (
                Validating,
                json!({"uid": "u", "patch": "W10="}),
                "validating webhook may not return response.patch",
            ),
        ] {
            assert_eq!(parse(webhook_type, response).unwrap_err(), reason);
        }
        assert!(
            parse_response(ReviewVersion::V1, "u", Mutating, br#"{"response": {"uid": "u"}}"#)
                .unwrap_err()
                .to_string()
                .starts_with("expected webhook response of")
        );
    }

    #[test]
    fn admission_webhook_denial_is_error_status_naming_webhook() {
        let denial =
            denial_status("a.b.c", Some(json!({"code": 200, "status": "Success", "reason": "Because"})));
        assert_eq!((&denial["code"], &denial["status"]), (&json!(400), &json!("Failure")));
        assert_eq!(denial["message"], "admission webhook \"a.b.c\" denied the request: Because");
        assert_eq!(
            denial_status("a", None)["message"],
            "admission webhook \"a\" denied the request without explanation"
        );
    }
}
