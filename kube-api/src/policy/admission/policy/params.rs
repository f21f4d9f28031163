//! Resolves the parameter objects that a binding passes to an admission policy.

use kube_api_kinds::convert;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::LabelSelector;
use serde_json::Value;

use super::super::matching::AdmissionAttributes;

/// A policy's `paramKind`.
#[derive(Debug)]
pub(super) struct ParamKind {
    api_version: String,
    kind: String,
}

/// A binding's `paramRef`, which selects parameter objects by name or by labels.
#[derive(Debug)]
pub(super) struct ParamRef {
    name: String,
    namespace: String,
    selector: Option<Result<LabelSelector, String>>,
    /// Whether `parameterNotFoundAction` is `Deny`.
    deny_if_missing: bool,
}

impl ParamKind {
    pub(super) fn new(value: &Value) -> Self {
        Self { api_version: text(value, "/apiVersion").to_owned(), kind: text(value, "/kind").to_owned() }
    }
}

impl ParamRef {
    pub(super) fn new(value: &Value) -> Self {
        let selector = value.get("selector").filter(|selector| selector.is_object());
        Self {
            name: text(value, "/name").to_owned(),
            namespace: text(value, "/namespace").to_owned(),
            selector: selector
                .map(|selector| LabelSelector::from_object(selector).map_err(|e| e.to_string())),
            deny_if_missing: text(value, "/parameterNotFoundAction") == "Deny",
        }
    }
}

/// Returns the parameter objects to evaluate a policy with. Returns a single `null` if the policy takes no
/// parameters, and an empty list if none are found and that is allowed.
pub(super) async fn collect(
    param_kind: Option<&ParamKind>,
    param_ref: Option<&ParamRef>,
    attrs: &AdmissionAttributes<'_>,
) -> Result<Vec<Value>, String> {
    let (Some(param_kind), Some(param_ref)) = (param_kind, param_ref) else { return Ok(vec![Value::Null]) };
    let kinds = attrs.lookup.kinds();
    let kind = kinds.as_ref().and_then(|kinds| kinds.of_object(&param_kind.api_version, &param_kind.kind));
    let kind = kind.ok_or_else(|| {
        format!("paramKind kind `{}, Kind={}` not known", param_kind.api_version, param_kind.kind)
    })?;
    let namespace = match (kind.is_namespaced(), param_ref.namespace.as_str(), attrs.review.namespace) {
        (false, "", _) => "",
        (false, ..) => {
            return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned());
        }
        (true, "", "") => {
            return Err(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                    .to_owned(),
            );
        }
        (true, "", request_namespace) => request_namespace,
        (true, given, _) => given,
    };
    let group = kind.group.as_ref();
    let plural = kind.plural.as_ref();
    let found = match &param_ref.selector {
        Some(selector) => {
            let selector = selector.as_ref().map_err(Clone::clone)?;
            let all = attrs.lookup.list(group, plural, namespace).await.map_err(|error| error.to_string())?;
            let labels = |object: &Value| object.at("/metadata/labels").cloned().unwrap_or_default();
            all.into_iter().filter(|object| selector.matches_object(&labels(object))).collect()
        }
        None => {
            let found = attrs.lookup.get(group, plural, namespace, &param_ref.name).await;
            Vec::from_iter(found.map_err(|error| error.to_string())?)
        }
    };
    if found.is_empty() && param_ref.deny_if_missing {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
    }
    let found = found.iter().map(|object| Value::clone(object)).collect();
    convert::convert_stored(kind, found, attrs.lookup).await.map_err(|error| error.to_string())
}
