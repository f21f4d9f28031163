//! Which questions a webhook is asked at all.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use kube_api_cel::{Environment, Scope, Type, Value as Cel};
use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::policy::auth::configuration::sort;
use crate::policy::auth::expression::Expression;

const MAX: usize = 64;

/// What the conditions speak of: the specification of the review.
static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| {
    let texts = || Type::list(Type::text());
    let requirement = Type::object(
        "kubernetes.SelectorRequirement",
        [("key", Type::text()), ("operator", Type::text()), ("values", texts())],
    );
    let selector = |name| {
        Type::object(name, [("rawSelector", Type::text()), ("requirements", Type::list(requirement.clone()))])
    };
    let resource = ["namespace", "verb", "group", "version", "resource", "subresource", "name"];
    let resource = resource.into_iter().map(|name| (name, Type::text())).chain([
        ("fieldSelector", selector("kubernetes.FieldSelectorAttributes")),
        ("labelSelector", selector("kubernetes.LabelSelectorAttributes")),
    ]);
    let path = [("path", Type::text()), ("verb", Type::text())];
    let request = [
        ("resourceAttributes", Type::object("kubernetes.ResourceAttributes", resource)),
        ("nonResourceAttributes", Type::object("kubernetes.NonResourceAttributes", path)),
        ("user", Type::text()),
        ("groups", texts()),
        ("extra", Type::map(texts())),
        ("uid", Type::text()),
    ];
    Environment::new().with("request", Type::object("kubernetes.SubjectAccessReviewSpec", request))
});

/// Conditions that must all hold.
#[derive(Debug, Default)]
pub(super) struct Conditions(Vec<Expression>);

impl Conditions {
    pub(super) fn new(texts: &[String], path: &str, errors: &mut Vec<FieldError>) -> Self {
        if texts.len() > MAX {
            errors.push(FieldError::too_many(path, texts.len(), MAX));
            return Self::default();
        }
        let (mut seen, mut conditions) = (BTreeSet::new(), Vec::new());
        for (at, text) in texts.iter().enumerate() {
            let path = format!("{path}[{at}].expression");
            if text.trim().is_empty() {
                errors.push(FieldError::required(path, ""));
            } else if !seen.insert(text) {
                errors.push(FieldError::duplicate(path, text.as_str()));
            } else {
                conditions.extend(sort(Expression::condition(&ENVIRONMENT, &path, text), errors));
            }
        }
        Self(conditions)
    }

    /// Whether all hold for a review. One that does not counts more than errors.
    pub(super) fn hold(&self, spec: &Value) -> Result<bool, String> {
        let (mut scope, mut errors) = (Scope::new(&ENVIRONMENT, vec![Cel::json(spec)]), Vec::new());
        for condition in &self.0 {
            match condition.holds(&mut scope) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() { Ok(true) } else { Err(errors.join(", ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::auth::Question;
    use crate::policy::auth::webhook::review::spec;
    use kube_api_storage::user::User;

    #[test]
    fn conditions_look_at_the_question() {
        let ann = User::new("ann", ["people"]);
        let pods = spec(&Question::of_resource(&ann, "get", ["", "pods", ""], "n", "a"));
        let path = spec(&Question::of_path(&ann, "get", "/metrics"));
        for (texts, of_pods, of_path) in [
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
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            let conditions = Conditions::new(&texts, "matchConditions", &mut errors);
            assert_eq!(errors, []);
            assert_eq!(conditions.hold(&pods).map_err(drop), of_pods, "{texts:?}");
            assert_eq!(conditions.hold(&path).map_err(drop), of_path, "{texts:?}");
        }
        let mut errors = Vec::new();
        let wrong = ["request.name == 'a'", "request.user", " "].map(str::to_owned);
        Conditions::new(&wrong, "matchConditions", &mut errors);
        assert_eq!(errors.len(), 3);
    }
}
