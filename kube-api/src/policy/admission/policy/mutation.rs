//! Compiles and applies the mutations of a MutatingAdmissionPolicy, as pure functions of the CEL inputs.

use kube_api_cel::Environment;
use kube_api_kinds::apply::overlay;
use kube_api_schema::object::{list, text};
use kube_api_schema::patch::{PatchError, json_patch};
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::super::expression::{CelEvalInterrupt, CelEvaluator, CompiledExpression, compile};
use super::error::MutationError;
use super::{MUTATING, PolicyRules};
use crate::catalog::view::StaticGroupResource;

/// A policy's mutations in order, and whether its `reinvocationPolicy` is `IfNeeded`.
#[derive(Debug)]
pub(super) struct CompiledPolicyMutations {
    pub(super) mutations: Vec<CompiledMutation>,
    pub(super) reinvoke_if_needed: bool,
}

#[derive(Debug)]
pub(super) struct CompiledMutation {
    patch_type: PatchType,
    expression: CompiledExpression,
}

#[derive(Debug, Clone, Copy)]
enum PatchType {
    JsonPatch,
    ApplyConfiguration,
}

impl PolicyRules for CompiledPolicyMutations {
    const RESOURCES: &'static [StaticGroupResource] = MUTATING;
    const HAS_PATCH_TYPES: bool = true;

    fn compile(spec: &Value, environment: &Environment) -> Self {
        let mutations = list(spec, "/mutations").iter();
        Self {
            mutations: mutations.map(|mutation| CompiledMutation::new(mutation, environment)).collect(),
            reinvoke_if_needed: text(spec, "/reinvocationPolicy") == "IfNeeded",
        }
    }
}

impl CompiledMutation {
    fn new(mutation: &Value, environment: &Environment) -> Self {
        let (patch_type, pointer) = match text(mutation, "/patchType") {
            "JSONPatch" => (PatchType::JsonPatch, "/jsonPatch/expression"),
            _ => (PatchType::ApplyConfiguration, "/applyConfiguration/expression"),
        };
        Self { patch_type, expression: compile(environment, text(mutation, pointer)) }
    }

    /// Evaluates the mutation's expression to a patch.
    pub(super) fn patch(
        &self,
        evaluator: &mut CelEvaluator<'_>,
    ) -> Result<Result<Value, MutationError>, CelEvalInterrupt> {
        Ok(match evaluator.evaluate(&self.expression)? {
            Ok(value) => {
                value.to_json().map_err(|error| MutationError::NotJson { reason: error.to_string() })
            }
            Err(error) => Err(error.into()),
        })
    }

    /// Applies the patch to an object. A JSON patch with a failing `test` operation leaves the object unchanged.
    pub(super) fn apply(
        &self,
        schema: &SchemaRef,
        object: &Value,
        patch: &Value,
    ) -> Result<Value, MutationError> {
        // An expression that passed the type check can still give `null`, by way of `dyn`.
        match self.patch_type {
            PatchType::JsonPatch if !patch.is_array() => Err(MutationError::JsonPatchNotArray),
            PatchType::JsonPatch => apply_json_patch(object, patch),
            PatchType::ApplyConfiguration if !patch.is_object() => {
                Err(MutationError::ApplyConfigurationNotObject)
            }
            PatchType::ApplyConfiguration => {
                overlay(object, patch, schema).map_err(MutationError::ApplyConfiguration)
            }
        }
    }
}

fn apply_json_patch(object: &Value, patch: &Value) -> Result<Value, MutationError> {
    let mut patched = object.clone();
    match json_patch(&mut patched, patch.to_string().as_bytes()) {
        Ok(()) => Ok(patched),
        Err(PatchError::Unprocessable(_)) if fails_at_test(object, patch) => Ok(object.clone()),
        Err(error) => Err(MutationError::JsonPatch(error)),
    }
}

/// Whether the first operation that fails is a `test`, which skips the patch instead of failing it.
fn fails_at_test(object: &Value, patch: &Value) -> bool {
    let Some(operations) = patch.as_array() else { return false };

    let mut patched = object.clone();
    for operation in operations {
        let result = json_patch(&mut patched, format!("[{operation}]").as_bytes());
        if result.is_err() {
            return operation["op"] == "test";
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use kube_api_schema::schema::builtin;
    use serde_json::json;

    use super::*;

    fn apply(patch_type: &str, patch: &Value) -> Result<Value, String> {
        let spec = json!({"mutations": [{"patchType": patch_type}]});
        let rules = CompiledPolicyMutations::compile(&spec, &Environment::new().lenient());
        let schema = builtin(kube_api_schema::Level::V1_35, "io.k8s.api.core.v1.ConfigMap").unwrap();
        rules.mutations[0]
            .apply(&schema, &json!({"data": {"a": "1"}}), patch)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn json_patch_mutation_is_skipped_only_by_failing_test() {
        let patch = |expected: &str| json!([{"op": "test", "path": "/data/a", "value": expected}, {"op": "remove", "path": "/data/b"}]);

        assert_eq!(apply("JSONPatch", &patch("2")), Ok(json!({"data": {"a": "1"}})));
        assert!(apply("JSONPatch", &patch("1")).unwrap_err().starts_with("JSON Patch: "));
    }

    #[test]
    fn mutation_that_evaluates_to_null_fails() {
        assert!(apply("JSONPatch", &Value::Null).unwrap_err().ends_with("should evaluate to array"));
        assert!(
            apply("ApplyConfiguration", &Value::Null).unwrap_err().starts_with("unsupported return type")
        );
    }
}
