//! Validates a CRD's `spec.conversion`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_values::names::dns1035_label;
use serde_json::Value;

use super::validate_enum;
use crate::crd::definition::items;

// Errors have upstream's field paths, which differ from those of the `v1` API.
const CLIENT_CONFIG_PATH: &str = "spec.conversion.webhookClientConfig";
const REVIEW_VERSIONS_PATH: &str = "spec.conversion.conversionReviewVersions";

pub(super) fn validate(conversion: &Value, errors: &mut Vec<FieldError>) {
    if conversion.is_null() {
        return;
    }

    let strategy = text(conversion, "/strategy");
    validate_enum("spec.conversion.strategy", strategy, &["None", "Webhook"], errors);

    let client_config = &conversion["webhook"]["clientConfig"];
    let review_versions = items(conversion, "/webhook/conversionReviewVersions");
    if strategy == "Webhook" {
        validate_client_config(client_config, errors);
        validate_review_versions(review_versions, errors);
        return;
    }

    let detail = "should not be set when strategy is not set to Webhook";
    if client_config.is_object() {
        errors.push(FieldError::forbidden(CLIENT_CONFIG_PATH, detail));
    }
    if !review_versions.is_empty() {
        errors.push(FieldError::forbidden(REVIEW_VERSIONS_PATH, detail));
    }
}

fn validate_client_config(config: &Value, errors: &mut Vec<FieldError>) {
    if !config.is_object() {
        errors.push(FieldError::required(CLIENT_CONFIG_PATH, "required when strategy is set to Webhook"));
        return;
    }

    let has_url = !config["url"].is_null();
    let has_service = !config["service"].is_null();
    let url = text(config, "/url");
    if has_url == has_service {
        errors.push(FieldError::required(CLIENT_CONFIG_PATH, "exactly one of url or service is required"));
    } else if has_url && !url.starts_with("https://") {
        let detail = "'https' is the only allowed URL scheme; desired format: https://host[/path]";
        errors.push(FieldError::invalid(format!("{CLIENT_CONFIG_PATH}.url"), url, detail));
    }
}

fn validate_review_versions(versions: &[Value], errors: &mut Vec<FieldError>) {
    if versions.is_empty() {
        errors.push(FieldError::required(REVIEW_VERSIONS_PATH, ""));
        return;
    }

    for (at, version) in versions.iter().enumerate() {
        let path = format!("{REVIEW_VERSIONS_PATH}[{at}]");
        if versions[..at].contains(version) {
            errors.push(FieldError::invalid(path, version.clone(), "duplicate version"));
            continue;
        }
        for message in dns1035_label(version.as_str().unwrap_or_default()) {
            errors.push(FieldError::invalid(path.as_str(), version.clone(), message));
        }
    }

    if !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
        let detail = "must include at least one of v1, v1beta1";
        errors.push(FieldError::invalid(REVIEW_VERSIONS_PATH, Value::Array(versions.to_vec()), detail));
    }
}
