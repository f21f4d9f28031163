//! What a mutating policy makes of an object: a function of its data.

use kube_api_cel::{Environment, Value as Cel};
use kube_api_schema::object::text;
use kube_api_schema::patch::{PatchError, json_patch};
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::super::expression::{Compiled, Evaluation, Stop, compile};

/// The mutations of a policy, in their order, and whether it wants to see what others change after it.
#[derive(Debug)]
pub(in crate::policy::admission) struct Mutations {
    pub(super) list: Vec<Mutation>,
    pub(super) wants_again: bool,
}

/// One mutation.
#[derive(Debug)]
pub(super) struct Mutation {
    is_json_patch: bool,
    text: String,
    program: Compiled,
}

impl Mutations {
    pub(super) fn new(spec: &Value, environment: &Environment) -> Self {
        let mutation = |mutation: &Value| {
            let is_json_patch = text(mutation, "/patchType") == "JSONPatch";
            let field =
                if is_json_patch { "/jsonPatch/expression" } else { "/applyConfiguration/expression" };
            let expression = text(mutation, field).to_owned();
            let program = if is_json_patch {
                compile(environment, &expression, "list(JSONPatch)", |of| of.to_string() == "list(JSONPatch)")
            } else {
                compile(environment, &expression, "Object", |of| of.to_string() == "Object")
            };
            Mutation { is_json_patch, text: expression, program }
        };
        let list = spec.get("mutations").and_then(Value::as_array).into_iter().flatten();
        let wants_again = text(spec, "/reinvocationPolicy") == "IfNeeded";
        Self { list: list.map(mutation).collect(), wants_again }
    }
}

impl Mutation {
    /// The patch for the data.
    pub(super) fn patch(&self, run: &mut Evaluation<'_>) -> Result<Result<Value, String>, Stop> {
        let found = run.value(&self.text, &self.program)?;
        Ok(found
            .and_then(|found: Cel<'_>| found.to_json().map_err(|error| format!("type mismatch: {error}"))))
    }

    /// What the patch makes of the object. A patch of which a test fails changes nothing.
    pub(super) fn apply(&self, schema: &SchemaRef, object: &Value, patch: &Value) -> Result<Value, String> {
        if !self.is_json_patch {
            let patched = kube_api_kinds::apply::overlay(object, patch, schema);
            return patched.map_err(|error| format!("error applying patch: {error}"));
        }
        let mut patched = object.clone();
        let tests = patch.as_array().into_iter().flatten().any(|operation| operation["op"] == "test");
        match json_patch(&mut patched, patch.to_string().as_bytes()) {
            Ok(()) => Ok(patched),
            Err(PatchError::Unprocessable(_)) if tests => Ok(object.clone()),
            Err(error) => Err(format!("JSON Patch: {error}")),
        }
    }
}
