//! Validates a CRD's `spec.conversion`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names::dns1035_label;
use serde_json::Value;

use super::validate_enum;
use crate::crd::definition::items;

const PATH: &str = "spec.conversion";

pub(super) fn validate(spec: &Value) -> Vec<FieldError> {
    let Some(conversion) = spec.get("conversion").filter(|conversion| !conversion.is_null()) else {
        return Vec::new();
    };
    let strategy = text(conversion, "/strategy");
    let mut errors: Vec<FieldError> =
        validate_enum("spec.conversion.strategy", strategy, &["None", "Webhook"]).into_iter().collect();
    let client = conversion.at("/webhook/clientConfig").filter(|client| client.is_object());
    let versions = items(conversion, "/webhook/conversionReviewVersions");
    if strategy == "Webhook" {
        errors.extend(validate_client_config(client));
        errors.extend(validate_review_versions(versions));
        return errors;
    }
    let detail = "should not be set when strategy is not set to Webhook";
    for (key, is_set) in
        [("webhookClientConfig", client.is_some()), ("conversionReviewVersions", !versions.is_empty())]
    {
        if is_set {
            errors.push(FieldError::forbidden(format!("{PATH}.{key}"), detail));
        }
    }
    errors
}

fn validate_client_config(client: Option<&Value>) -> Option<FieldError> {
    let path = format!("{PATH}.webhookClientConfig");
    let Some(client) = client else {
        return Some(FieldError::required(path, "required when strategy is set to Webhook"));
    };
    let has = |key: &str| client.get(key).is_some_and(|value| !value.is_null());
    let url = text(client, "/url");
    if has("url") == has("service") {
        Some(FieldError::required(path, "exactly one of url or service is required"))
    } else if has("url") && !url.starts_with("https://") {
        let detail = "'https' is the only allowed URL scheme; desired format: https://host[/path]";
        Some(FieldError::invalid(format!("{path}.url"), url, detail))
    } else {
        None
    }
}

fn validate_review_versions(versions: &[Value]) -> Vec<FieldError> {
    let path = format!("{PATH}.conversionReviewVersions");
    if versions.is_empty() {
        return vec![FieldError::required(path, "")];
    }
    let mut errors = Vec::new();
    for (at, version) in versions.iter().enumerate() {
        let item_path = format!("{path}[{at}]");
        if versions[..at].contains(version) {
            errors.push(FieldError::invalid(item_path, version.clone(), "duplicate version"));
            continue;
        }
        let messages = dns1035_label(version.as_str().unwrap_or_default()).into_iter();
        errors.extend(messages.map(|c| FieldError::invalid(item_path.as_str(), version.clone(), c)));
    }
    if !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
        let detail = "must include at least one of v1, v1beta1";
        errors.push(FieldError::invalid(path, Value::Array(versions.to_vec()), detail));
    }
    errors
}
