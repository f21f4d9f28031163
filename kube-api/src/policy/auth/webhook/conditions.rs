//! CEL `matchConditions` that select the requests sent to an authorization webhook.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_cel::{Environment, Scope, Type, Value as Cel};
use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::policy::auth::expression::{AuthConfigExpression, ExpressionError};

const MAX_CONDITIONS: usize = 64;

/// The CEL environment, in which `request` is the `SubjectAccessReview` spec.
static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| {
    let resource = [
        ("namespace", Type::text()),
        ("verb", Type::text()),
        ("group", Type::text()),
        ("version", Type::text()),
        ("resource", Type::text()),
        ("subresource", Type::text()),
        ("name", Type::text()),
        ("fieldSelector", selector_type("kubernetes.FieldSelectorAttributes")),
        ("labelSelector", selector_type("kubernetes.LabelSelectorAttributes")),
    ];
    let non_resource = [("path", Type::text()), ("verb", Type::text())];
    let request = [
        ("resourceAttributes", Type::object("kubernetes.ResourceAttributes", resource)),
        ("nonResourceAttributes", Type::object("kubernetes.NonResourceAttributes", non_resource)),
        ("user", Type::text()),
        ("groups", Type::list(Type::text())),
        ("extra", Type::map(Type::list(Type::text()))),
        ("uid", Type::text()),
    ];
    Environment::new().lenient().with("request", Type::object("kubernetes.SubjectAccessReviewSpec", request))
});

/// Returns the CEL type of a field or label selector.
fn selector_type(name: &str) -> Type {
    let requirement = Type::object(
        "kubernetes.SelectorRequirement",
        [("key", Type::text()), ("operator", Type::text()), ("values", Type::list(Type::text()))],
    );
    Type::object(name, [("rawSelector", Type::text()), ("requirements", Type::list(requirement))])
}

/// The errors of the match conditions that could not be evaluated.
#[derive(Debug, thiserror::Error)]
#[error("{}", join_errors(.0))]
pub(super) struct MatchConditionsError(Vec<ExpressionError>);

fn join_errors(errors: &[ExpressionError]) -> String {
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.join(", ")
}

/// Compiled match conditions, all of which must be true.
#[derive(Debug, Default)]
pub(super) struct AuthzMatchConditions(Vec<AuthConfigExpression>);

impl AuthzMatchConditions {
    /// Compiles the expressions at the field `path`. Invalid ones are left out and added to `errors`.
    pub(super) fn new(expressions: &[String], path: &str, errors: &mut Vec<FieldError>) -> Self {
        if expressions.len() > MAX_CONDITIONS {
            errors.push(FieldError::too_many(path, expressions.len(), MAX_CONDITIONS));
            return Self::default();
        }

        let mut seen = BTreeSet::new();
        let mut conditions = Vec::new();
        for (index, text) in expressions.iter().enumerate() {
            let path = format!("{path}[{index}].expression");
            if text.trim().is_empty() {
                errors.push(FieldError::required(path, ""));
            } else if !seen.insert(text) {
                errors.push(FieldError::duplicate(path, text.as_str()));
            } else {
                match AuthConfigExpression::condition(&ENVIRONMENT, &path, text) {
                    Ok(condition) => conditions.push(condition),
                    Err(error) => errors.push(error),
                }
            }
        }
        Self(conditions)
    }

    /// Whether all conditions are true for a review spec. A false condition takes precedence over evaluation
    /// errors.
    pub(super) fn matches(&self, spec: &Value) -> Result<bool, MatchConditionsError> {
        let mut scope = Scope::new(&ENVIRONMENT, vec![Cel::json(spec)]);
        let mut errors = Vec::new();
        for condition in &self.0 {
            match condition.evaluate_bool(&mut scope) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() { Ok(true) } else { Err(MatchConditionsError(errors)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::auth::Request;
    use crate::policy::auth::webhook::review::review_spec;
    use kube_api_http::user::User;

    #[test]
    fn match_conditions_evaluate_subject_access_review_spec() {
        let ann = User::new("ann", ["people"]);
        let pods = review_spec(&Request::of_resource(&ann, "get", ["", "pods", ""], "n", "a"));
        let path = review_spec(&Request::of_path(&ann, "get", "/metrics"));
        for (expressions, of_pods, of_path) in [
            (&["has(request.resourceAttributes)"][..], Ok(true), Ok(false)),
            (&["request.resourceAttributes.namespace == 'n'"], Ok(true), Err(())),
            (&["request.resourceAttributes.namespace == 'n'", "request.user != 'ann'"], Ok(false), Ok(false)),
            (&["!('people' in request.groups)"], Ok(false), Ok(false)),
            (
                &["!has(request.resourceAttributes) || request.resourceAttributes.subresource == ''"],
                Ok(true),
                Ok(true),
            ),
            (&[], Ok(true), Ok(true)),
        ] {
            let mut errors = Vec::new();
            let expressions: Vec<String> = expressions.iter().map(|text| (*text).to_owned()).collect();
            let conditions = AuthzMatchConditions::new(&expressions, "matchConditions", &mut errors);
            assert_eq!(errors, []);
            assert_eq!(conditions.matches(&pods).map_err(drop), of_pods, "{expressions:?}");
            assert_eq!(conditions.matches(&path).map_err(drop), of_path, "{expressions:?}");
        }
        let mut errors = Vec::new();
        let wrong = ["request.name == 'a'", "request.user", " "].map(str::to_owned);
        AuthzMatchConditions::new(&wrong, "matchConditions", &mut errors);
        assert_eq!(errors.len(), 3);
    }
}
