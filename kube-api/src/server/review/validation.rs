//! Validates the metadata and selectors of an access review.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use serde_json::Value;

/// The metadata fields that the server sets or clears itself, so that a client's values do not matter.
const IGNORED_METADATA: [&str; 7] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "managedFields",
    "namespace",
    "selfLink",
    "uid",
];

/// Rejects metadata such as a name or labels: a review is not stored.
pub(super) fn metadata_error(metadata: &Value) -> Option<FieldError> {
    let fields = metadata.as_object()?;
    if fields.keys().all(|key| IGNORED_METADATA.contains(&key.as_str())) {
        return None;
    }
    Some(FieldError::invalid("metadata", metadata.clone(), "must be empty"))
}

/// Validates that each selector of `resourceAttributes` has either a `rawSelector` or `requirements`.
pub(super) fn selector_errors(attributes: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for key in ["fieldSelector", "labelSelector"] {
        let Some(selector) = attributes.get(key) else { continue };
        let path = format!("spec.resourceAttributes.{key}");
        let raw = text(selector, "/rawSelector");
        let has_requirements = !list(selector, "/requirements").is_empty();

        if raw.is_empty() && !has_requirements {
            let detail = format!("when {path} is specified, requirements or rawSelector is required");
            errors.push(FieldError::required(format!("{path}.requirements"), detail));
        } else if !raw.is_empty() && has_requirements {
            let detail = "may not specified at the same time as requirements";
            errors.push(FieldError::invalid(format!("{path}.rawSelector"), raw, detail));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn access_review_rejects_own_metadata() {
        assert!(metadata_error(&json!({"creationTimestamp": null, "namespace": "a"})).is_none());
        assert!(metadata_error(&json!({"name": "a"})).is_some());
    }

    #[test]
    fn access_review_selector_has_exactly_one_form() {
        let requirements = json!([{"key": "a", "operator": "Exists"}]);
        for (selector, count) in [
            (json!({}), 1),
            (json!({"rawSelector": "a"}), 0),
            (json!({"requirements": requirements}), 0),
            (json!({"rawSelector": "a", "requirements": requirements}), 1),
        ] {
            assert_eq!(selector_errors(&json!({"labelSelector": selector})).len(), count, "{selector}");
        }
    }
}
