//! Validates a container's `restartPolicyRules`. The allowed actions depend on the Kubernetes version: see
//! [`super::versioned_pod_spec`].

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, each, has, items, text};

const RULES: &str = "restartPolicyRules";
const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;

pub(super) fn validate_restart_rules(errors: &mut ErrorList, container: &Value, path: &FieldPath<'_>) {
    let count = items(container, RULES).len();
    if count > 0 && !has(container, "restartPolicy") {
        let detail = "must specify restartPolicy when restart rules are used";
        errors.add(FieldError::required(path.child("restartPolicy"), detail));
    }
    if count > MAX_RULES {
        errors.add(FieldError::too_long(path.child(RULES), MAX_RULES));
    }
    for (path, rule) in each(container, path, RULES) {
        errors.required(rule, &path, "action");
        let at = path.child("exitCodes");
        match rule.field("exitCodes") {
            None => errors.add(FieldError::required(at, "must be specified")),
            Some(codes) => {
                errors.check_supported(&at.child("operator"), text(codes, "operator"), &["In", "NotIn"]);
                if items(codes, "values").len() > MAX_EXIT_CODES {
                    errors.add(FieldError::too_long(at.child("values"), MAX_EXIT_CODES));
                }
            }
        }
    }
}
