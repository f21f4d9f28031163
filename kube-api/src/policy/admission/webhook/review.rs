//! Builds `AdmissionReview` requests and validates the webhook's responses.

use kube_api_schema::nesting;
use kube_api_values::base64;
use serde::Deserialize;
use serde_json::{Value, json};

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

/// Builds the `AdmissionReview` for a request.
pub(super) fn build_request(
    version: &str,
    uid: &str,
    mut request: Value,
    object: Value,
    old: Value,
) -> Value {
    request["uid"] = uid.into();
    request["object"] = object;
    request["oldObject"] = old;
    json!({"kind": "AdmissionReview", "apiVersion": format!("admission.k8s.io/{version}"), "request": request})
}

/// Parses and validates a webhook's response. Errors use upstream's messages.
pub(super) fn parse_response(
    version: &str,
    uid: &str,
    mutating: bool,
    body: &[u8],
) -> Result<AdmissionResponse, String> {
    let review = nesting::parse(body).map_err(|error| error.to_string())?;
    let response = review.get("response").filter(|response| response.is_object());
    let response = response.ok_or("webhook response was absent")?;
    let text =
        |value: &Value, key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    if version == "v1" {
        let found = text(response, "uid");
        if found != uid {
            return Err(format!("expected response.uid={uid:?}, got {found:?}"));
        }
        let group = text(&review, "apiVersion");
        let kind = text(&review, "kind");
        if group != "admission.k8s.io/v1" || kind != "AdmissionReview" {
            let expected = "admission.k8s.io/v1, Kind=AdmissionReview";
            return Err(format!("expected webhook response of {expected}, got {group}, Kind={kind}"));
        }
    }

    let patch = decode_patch(response, version == "v1", mutating)?;

    // Another mistyped field counts as absent. As a failed call, `failurePolicy` could discard a denial or a patch.
    let map = response.get("auditAnnotations").and_then(Value::as_object).into_iter().flatten();
    let warnings = response.get("warnings").and_then(Value::as_array).into_iter().flatten();
    Ok(AdmissionResponse {
        allowed: response.get("allowed").is_some_and(|allowed| *allowed == true),
        status: response.get("status").filter(|status| status.is_object()).cloned(),
        unsupported_patch_type: Some(text(response, "patchType"))
            .filter(|kind| version == "v1" && !patch.is_empty() && kind != "JSONPatch"),
        patch,
        warnings: warnings
            .filter_map(Value::as_str)
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
            .collect(),
        annotations: map.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect(),
    })
}

fn decode_patch(response: &Value, strict: bool, mutating: bool) -> Result<Vec<u8>, String> {
    // Go also reads bytes from an array of numbers, which is what webhooks built on kube-rs send.
    let patch = &response["patch"];
    let bytes = Vec::<u8>::deserialize(patch).ok();
    let is_empty = patch.as_str().is_none_or(str::is_empty) && bytes.as_ref().is_none_or(Vec::is_empty);

    let kind = response.get("patchType").filter(|kind| !kind.is_null());
    let problem = match (mutating, is_empty, kind) {
        _ if !strict => None,
        (false, false, _) => Some("validating webhook may not return response.patch"),
        (false, true, Some(_)) => Some("validating webhook may not return response.patchType"),
        (true, false, None) => Some("webhook returned response.patch but not response.patchType"),
        (true, true, Some(_)) => Some("webhook returned response.patchType but not response.patch"),
        _ => None,
    };
    if let Some(problem) = problem {
        return Err(problem.to_owned());
    }

    if !mutating || response["allowed"] != true {
        return Ok(Vec::new());
    }

    match patch {
        Value::Null => Ok(Vec::new()),
        Value::String(text) => base64::decode(text).map_err(|error| format!("response.patch: {error}")),
        _ => bytes.ok_or_else(|| "response.patch is not a base64 string".to_owned()),
    }
}

/// Builds the `Status` for a denied request, with the webhook's name in the message.
pub(super) fn denial_status(webhook: &str, status: Option<Value>) -> Value {
    let mut status = status.unwrap_or_else(|| json!({}));
    let denied = format!("admission webhook {webhook:?} denied the request");
    let given = |key: &str| status.get(key).and_then(Value::as_str).filter(|text| !text.is_empty());
    let message = match given("message").or_else(|| given("reason")) {
        Some(reason) => format!("{denied}: {reason}"),
        None => format!("{denied} without explanation"),
    };
    let code = status.get("code").and_then(Value::as_u64).filter(|code| (400..600).contains(code));
    status["kind"] = "Status".into();
    status["apiVersion"] = "v1".into();
    status["status"] = "Failure".into();
    status["message"] = message.into();
    status["code"] = code.unwrap_or(400).into();
    if !status.get("metadata").is_some_and(Value::is_object) {
        status["metadata"] = json!({});
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_webhook_response_is_validated() {
        let parse = |mutating, response: Value| {
            let review =
                json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
            parse_response("v1", "u", mutating, review.to_string().as_bytes()).map(|answer| answer.allowed)
        };
        assert_eq!(
            parse(true, json!({"uid": "u", "allowed": true, "patch": "W10=", "patchType": "JSONPatch"})),
            Ok(true)
        );
        assert_eq!(parse(false, json!({"uid": "u"})), Ok(false));
        assert_eq!(parse(true, json!({"uid": "u", "patch": "W10=", "patchType": "Merge"})), Ok(false));
        for denial in [
            json!({"uid": "u", "allowed": false, "status": "no"}),
            json!({"uid": "u", "allowed": "false"}),
            json!({"uid": "u", "warnings": "one"}),
            json!({"uid": "u", "allowed": false, "patch": "%", "patchType": "JSONPatch"}),
        ] {
            assert_eq!(parse(true, denial), Ok(false));
        }
        let not_a_list = json!({"uid": "u", "allowed": true, "patch": "e30=", "patchType": "JSONPatch"});
        assert_eq!(parse(true, not_a_list), Ok(true), "it fails when applied, under any failure policy");
        assert_eq!(parse(false, json!({"uid": "u", "allowed": true, "status": "ok"})), Ok(true));
        for (mutating, response, reason) in [
            (true, json!(null), "webhook response was absent"),
            (true, json!({"uid": "x"}), "expected response.uid=\"u\", got \"x\""),
            (
                true,
                json!({"uid": "u", "patch": "W10="}),
                "webhook returned response.patch but not response.patchType",
            ),
            (false, json!({"uid": "u", "patch": "W10="}), "validating webhook may not return response.patch"),
        ] {
            assert_eq!(parse(mutating, response).unwrap_err(), reason);
        }
        assert!(
            parse_response("v1", "u", true, br#"{"response": {"uid": "u"}}"#)
                .unwrap_err()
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
