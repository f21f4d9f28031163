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
    let has_own_field = metadata.as_object()?.keys().any(|key| !IGNORED_METADATA.contains(&key.as_str()));
    has_own_field.then(|| FieldError::invalid("metadata", metadata.clone(), "must be empty"))
}

/// Validates that each selector of `resourceAttributes` has either a `rawSelector` or `requirements`.
pub(super) fn selector_errors(attributes: &Value) -> impl Iterator<Item = FieldError> {
    ["fieldSelector", "labelSelector"].into_iter().filter_map(move |key| {
        let selector = attributes.get(key)?;
        let path = format!("spec.resourceAttributes.{key}");
        match (text(selector, "/rawSelector"), list(selector, "/requirements")) {
            ("", []) => {
                let detail = format!("when {path} is specified, requirements or rawSelector is required");
                Some(FieldError::required(format!("{path}.requirements"), detail))
            }
            ("", _) | (_, []) => None,
            (raw, _) => {
                let detail = "may not specified at the same time as requirements";
                Some(FieldError::invalid(format!("{path}.rawSelector"), raw, detail))
            }
        }
    })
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
            assert_eq!(selector_errors(&json!({"labelSelector": selector})).count(), count, "{selector}");
        }
    }
}
