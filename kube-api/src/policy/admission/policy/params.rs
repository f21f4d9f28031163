//! Resolves the parameter objects that a binding passes to an admission policy.

use kube_api_kinds::convert;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::object::text;
use kube_api_values::selector::{LabelSelector, SelectorError};
use serde_json::Value;

use super::super::matching::{AdmissionAttributes, labels};
use super::error::ConfigError;
use super::object_field;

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
    /// An invalid selector is kept as its error, which fails only the requests that the binding matches.
    selector: Option<Result<LabelSelector, SelectorError>>,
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
        Self {
            name: text(value, "/name").to_owned(),
            namespace: text(value, "/namespace").to_owned(),
            selector: object_field(value, "selector").map(LabelSelector::from_object),
            deny_if_missing: text(value, "/parameterNotFoundAction") == "Deny",
        }
    }

    /// Returns the namespace to look for parameters in. For a namespaced kind, it defaults to the request's.
    fn resolve_namespace<'a>(
        &'a self,
        kind: &Kind,
        request_namespace: &'a str,
    ) -> Result<&'a str, ConfigError> {
        if !kind.is_namespaced() {
            return if self.namespace.is_empty() {
                Ok("")
            } else {
                Err(ConfigError::UnexpectedParamNamespace)
            };
        }

        if !self.namespace.is_empty() {
            Ok(&self.namespace)
        } else if !request_namespace.is_empty() {
            Ok(request_namespace)
        } else {
            Err(ConfigError::MissingParamNamespace)
        }
    }
}

/// Returns the parameter objects to evaluate a policy with. Returns a single `null` if the policy takes no
/// parameters, and an empty list if none are found and that is allowed.
pub(super) async fn collect(
    param_kind: Option<&ParamKind>,
    param_ref: Option<&ParamRef>,
    attrs: &AdmissionAttributes<'_>,
) -> Result<Vec<Value>, ConfigError> {
    let (Some(param_kind), Some(param_ref)) = (param_kind, param_ref) else { return Ok(vec![Value::Null]) };

    let kinds = attrs.lookup.kinds();
    let kind = kinds.as_ref().and_then(|kinds| kinds.of_object(&param_kind.api_version, &param_kind.kind));
    let Some(kind) = kind else {
        return Err(ConfigError::UnknownParamKind {
            api_version: param_kind.api_version.clone(),
            kind: param_kind.kind.clone(),
        });
    };
    let namespace = param_ref.resolve_namespace(kind, attrs.review.namespace)?;

    let found = match &param_ref.selector {
        Some(Ok(selector)) => {
            let mut objects = attrs.lookup.list(&kind.group, &kind.plural, namespace).await?;
            objects.retain(|object| selector.matches_object(labels(object)));
            objects
        }
        Some(Err(error)) => return Err(ConfigError::ParamSelector(error.clone())),
        None => {
            let object = attrs.lookup.get(&kind.group, &kind.plural, namespace, &param_ref.name).await?;
            object.into_iter().collect()
        }
    };
    if found.is_empty() && param_ref.deny_if_missing {
        return Err(ConfigError::ParamsNotFound);
    }

    // The objects are stored in the storage version, but the policy expects the version of its `paramKind`.
    let found = found.iter().map(|object| Value::clone(object)).collect();
    Ok(convert::convert_stored(kind, found, attrs.lookup).await?)
}
