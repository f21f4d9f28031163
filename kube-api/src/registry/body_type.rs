//! Checks that a request body has the kind that its URL implies and conforms to the schema.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::kinds::{Kind, KindRules, Subresource, schema_of_subresource};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::{self, FieldError};
use kube_api_schema::schema::{CheckError, FieldValidation, SchemaRef, unknown_field_warning};
use kube_api_schema::{Level, budget};
use serde_json::Value;

use super::SubmittedObject;
use super::patch::AppliedPatch;
use crate::policy::admission::Recorder;

/// The expected type of a request body: a resource's kind, or a subresource's own kind such as `Scale`.
#[derive(Debug)]
pub(crate) struct ExpectedBodyKind<'k> {
    pub(crate) group: &'k str,
    pub(crate) version: &'k str,
    pub(crate) kind: &'k str,
    pub(crate) schema: SchemaRef,
    /// The kind's rules, which prune fields that the schema does not describe.
    rules: Option<&'k dyn KindRules>,
}

impl<'k> ExpectedBodyKind<'k> {
    pub(crate) fn for_kind(kind: &'k Kind) -> Self {
        Self {
            group: &kind.group,
            version: &kind.version,
            kind: &kind.kind,
            schema: kind.schema.clone(),
            rules: Some(kind.rules.as_ref()),
        }
    }

    pub(crate) fn for_subresource(subresource: &'k Subresource) -> Result<Self> {
        // Use the 1.35 schema: later Kubernetes versions only add `attestations` to `TokenRequest`, which is
        // not implemented and so stays an unknown field.
        let schema = schema_of_subresource(subresource, Level::V1_35).ok_or(Error::MethodNotAllowed)?;
        Ok(Self {
            group: &subresource.group,
            version: &subresource.version,
            kind: &subresource.kind,
            schema,
            rules: None,
        })
    }

    /// Returns the `apiVersion`, such as `apps/v1`, or `v1` for the core group.
    pub(crate) fn api_version(&self) -> String {
        let slash = if self.group.is_empty() { "" } else { "/" };
        format!("{}{slash}{}", self.group, self.version)
    }

    /// Checks and normalizes a submitted object against the schema. Returns it with warnings, which `recorder`
    /// also keeps in case the request fails later.
    pub(crate) fn normalize(
        &self,
        submitted: SubmittedObject,
        options: &WriteOptions,
        recorder: &Recorder,
    ) -> Result<(Value, Vec<String>)> {
        let SubmittedObject { mut object, duplicates, patch, .. } = submitted;
        self.check_type_meta(&object)?;

        let warnings = self
            .check(&mut object, &duplicates, options.validation)
            .map_err(|error| self.malformed_error(patch.as_ref(), &error))?;
        recorder.set_decoding_warnings(&warnings);
        Ok((object, warnings))
    }

    /// Rejects a body whose `kind` or `apiVersion` differs from the URL's. Both may be omitted.
    pub(super) fn check_type_meta(&self, object: &Value) -> Result<()> {
        if !object.is_object() {
            return Err(Error::bad_request(
                "couldn't get version/kind; json parse error: the body is not an object",
            ));
        }

        let api_version = object["apiVersion"].as_str().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        if !api_version.is_empty() && (group != self.group || version != self.version) {
            let expected = self.api_version();
            return Err(Error::bad_request(format!(
                "the API version in the data ({api_version}) does not match the expected API version ({expected})"
            )));
        }

        let kind = object["kind"].as_str().unwrap_or_default();
        if !kind.is_empty() && kind != self.kind {
            let message =
                format!("{kind} in version {:?} cannot be handled as a {}", self.version, self.kind);
            return Err(Error::bad_request(message));
        }
        Ok(())
    }

    /// Checks and prunes an object within the memory budget. Returns the warnings that `validation` asks for.
    pub(super) fn check(
        &self,
        object: &mut Value,
        duplicates: &[String],
        validation: FieldValidation,
    ) -> Result<Vec<String>, CheckError> {
        let Ok(checked) = budget::with_default_budget(|| self.check_and_prune(object, duplicates)) else {
            return Err(CheckError::TooLarge);
        };
        let warnings = checked?;

        match validation {
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Strict if !warnings.is_empty() => Err(CheckError::Strict(warnings)),
            _ => Ok(warnings),
        }
    }

    /// Checks and prunes an object, first by the schema and then by the kind's rules. Unknown fields are always
    /// warnings here, so that one strict error can name those of both steps.
    fn check_and_prune(&self, object: &mut Value, duplicates: &[String]) -> Result<Vec<String>, CheckError> {
        let mut warnings = self.schema.check(object, duplicates, FieldValidation::Warn)?;
        if let Some(rules) = self.rules {
            for path in rules.prune(object) {
                warnings.push(unknown_field_warning(&path));
            }
        }
        Ok(warnings)
    }

    /// Converts a schema error into an API error. As upstream does, reports a patch that yields a malformed
    /// object as an invalid patch.
    pub(super) fn malformed_error(&self, patch: Option<&AppliedPatch>, error: &CheckError) -> Error {
        if *error == CheckError::TooLarge {
            return Error::TooComplex;
        }
        match patch {
            Some(patch) => patch.malformed_result_error(error),
            None => Error::bad_request(error.for_kind(self.kind, self.version)),
        }
    }

    /// Runs a validation with a cap on the number of errors.
    pub(crate) fn validate(&self, name: &str, step: impl FnOnce() -> Vec<FieldError>) -> Result<()> {
        self.fail_if_invalid(name, field::with_error_budget(step))
    }

    /// Returns an `Invalid` error if `errors` is not empty.
    pub(crate) fn fail_if_invalid(&self, name: &str, errors: Vec<FieldError>) -> Result<()> {
        if errors.is_empty() { Ok(()) } else { Err(self.invalid_error(name, errors)) }
    }

    /// Builds the `Invalid` error for the object of this kind and name.
    pub(super) fn invalid_error(&self, name: &str, errors: Vec<FieldError>) -> Error {
        Error::Invalid {
            kind: self.kind.to_owned(),
            group: self.group.to_owned(),
            name: name.to_owned(),
            errors,
        }
    }
}
