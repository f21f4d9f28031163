//! When a container starts again, if it has rules of its own for that. Which actions there are depends on the level: [`super::pod_level`].

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Errors, Path, Reach, each, has, items, text};

const RULES: &str = "restartPolicyRules";
const MAX_RULES: usize = 20;
const MAX_CODES: usize = 255;

pub(super) fn rules(errors: &mut Errors, container: &Value, path: &Path<'_>) {
    let count = items(container, RULES).len();
    if count > 0 && !has(container, "restartPolicy") {
        let detail = "must specify restartPolicy when restart rules are used";
        errors.add(FieldError::required(path.to("restartPolicy"), detail));
    }
    if count > MAX_RULES {
        errors.add(FieldError::too_long(path.to(RULES), MAX_RULES));
    }
    for (path, rule) in each(container, path, RULES) {
        let at = path.to("exitCodes");
        match rule.field("exitCodes") {
            None => errors.add(FieldError::required(at, "must be specified")),
            Some(codes) => {
                errors.one_of_if_given(codes, &at, "operator", &["In", "NotIn"]);
                if items(codes, "values").len() > MAX_CODES {
                    errors.add(FieldError::too_long(at.to("values"), MAX_CODES));
                }
            }
        }
    }
}

pub(super) fn rules_of_init(errors: &mut Errors, container: &Value, path: &Path<'_>) {
    if !text(container, "restartPolicy").is_empty() {
        rules(errors, container, path);
    }
}
