//! Compiles and applies the mutations of a MutatingAdmissionPolicy, as pure functions of the CEL inputs.

use kube_api_cel::{Environment, Value as Cel};
use kube_api_schema::object::text;
use kube_api_schema::patch::{PatchError, json_patch};
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::super::expression::{CelEvalInterrupt, CelEvaluator, CompiledExpression, compile};

/// A policy's mutations in order, and whether its `reinvocationPolicy` is `IfNeeded`.
#[derive(Debug)]
pub(in crate::policy::admission) struct CompiledPolicyMutations {
    pub(super) list: Vec<CompiledMutation>,
    pub(super) reinvoke_if_needed: bool,
}

/// A compiled `JSONPatch` or `ApplyConfiguration` mutation.
#[derive(Debug)]
pub(super) struct CompiledMutation {
    is_json_patch: bool,
    expression: String,
    program: CompiledExpression,
}

impl CompiledPolicyMutations {
    pub(super) fn new(spec: &Value, environment: &Environment) -> Self {
        let mutation = |mutation: &Value| {
            let is_json_patch = text(mutation, "/patchType") == "JSONPatch";
            let field =
                if is_json_patch { "/jsonPatch/expression" } else { "/applyConfiguration/expression" };
            let expression = text(mutation, field).to_owned();
            let program = compile(environment, &expression);
            CompiledMutation { is_json_patch, expression, program }
        };
        let list = spec.get("mutations").and_then(Value::as_array).into_iter().flatten();
        let reinvoke_if_needed = text(spec, "/reinvocationPolicy") == "IfNeeded";
        Self { list: list.map(mutation).collect(), reinvoke_if_needed }
    }
}

impl CompiledMutation {
    /// Evaluates the mutation's expression to a patch.
    pub(super) fn patch(
        &self,
        evaluation: &mut CelEvaluator<'_>,
    ) -> Result<Result<Value, String>, CelEvalInterrupt> {
        let value = evaluation.evaluate(&self.expression, &self.program)?;
        Ok(value
            .map_err(String::from)
            .and_then(|value: Cel<'_>| value.to_json().map_err(|error| format!("type mismatch: {error}"))))
    }

    /// Applies the patch to an object. A JSON patch with a failing `test` operation leaves the object unchanged.
    pub(super) fn apply(&self, schema: &SchemaRef, object: &Value, patch: &Value) -> Result<Value, String> {
        // An expression that passed the type check can still give `null`, by way of `dyn`.
        if !self.is_json_patch && !patch.is_object() {
            return Err("unsupported return type from ApplyConfiguration expression".to_owned());
        }
        if self.is_json_patch && !patch.is_array() {
            return Err("type mismatch: JSONPatchType.expression should evaluate to array".to_owned());
        }

        if !self.is_json_patch {
            let patched = kube_api_kinds::apply::overlay(object, patch, schema);
            return patched.map_err(|error| format!("error applying patch: {error}"));
        }
        let mut patched = object.clone();
        match json_patch(&mut patched, patch.to_string().as_bytes()) {
            Ok(()) => Ok(patched),
            Err(PatchError::Unprocessable(_)) if fails_at_test(object, patch) => Ok(object.clone()),
            Err(error) => Err(format!("JSON Patch: {error}")),
        }
    }
}

/// Whether the first operation that fails is a `test`, which skips the patch instead of failing it.
fn fails_at_test(object: &Value, patch: &Value) -> bool {
    let mut patched = object.clone();
    let mut operations = patch.as_array().into_iter().flatten();

    let failed =
        operations.find(|operation| json_patch(&mut patched, format!("[{operation}]").as_bytes()).is_err());
    failed.is_some_and(|operation| operation["op"] == "test")
}

#[cfg(test)]
mod tests {
    use kube_api_schema::schema::builtin;
    use serde_json::json;

    use super::*;

    fn apply(patch_type: &str, patch: &Value) -> Result<Value, String> {
        let spec = json!({"mutations": [{"patchType": patch_type}]});
        let mutations = CompiledPolicyMutations::new(&spec, &Environment::new().lenient());
        let schema = builtin(kube_api_schema::Level::V1_35, "io.k8s.api.core.v1.ConfigMap").unwrap();
        mutations.list[0].apply(&schema, &json!({"data": {"a": "1"}}), patch)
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
