//! The failures of an admission policy, to which its `failurePolicy` applies.
//!
//! The messages become part of the denial that the client sees, so each includes its cause.

use kube_api_kinds::apply::OverlayError;
use kube_api_schema::error::Error;
use kube_api_schema::patch::PatchError;
use kube_api_values::selector::SelectorError;

use super::super::expression::ExpressionError;

/// The reason why a policy or a binding cannot be applied to a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("policy contained no match constraints, a required field")]
    NoMatchConstraints,
    #[error("paramKind kind `{api_version}, Kind={kind}` not known")]
    UnknownParamKind { api_version: String, kind: String },
    #[error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")]
    UnexpectedParamNamespace,
    #[error("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")]
    MissingParamNamespace,
    #[error("no params found for policy binding with `Deny` parameterNotFoundAction")]
    ParamsNotFound,
    #[error(transparent)]
    ParamSelector(SelectorError),
    /// Matching the request, or reading or converting an object, failed.
    #[error(transparent)]
    Api(#[from] Error),
}

/// The reason why a mutation of a MutatingAdmissionPolicy failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum MutationError {
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    /// The expression's result has no JSON form.
    #[error("type mismatch: {reason}")]
    NotJson { reason: String },
    #[error("type mismatch: JSONPatchType.expression should evaluate to array")]
    JsonPatchNotArray,
    #[error("JSON Patch: {0}")]
    JsonPatch(PatchError),
    #[error("unsupported return type from ApplyConfiguration expression")]
    ApplyConfigurationNotObject,
    #[error("error applying patch: {0}")]
    ApplyConfiguration(OverlayError),
    /// Converting, pruning or defaulting the object failed.
    #[error(transparent)]
    Api(#[from] Error),
}
