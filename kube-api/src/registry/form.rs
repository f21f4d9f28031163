//! What a body has to be: of the kind that its address says, and shaped as upstream's types are.

use kube_api_kinds::kinds::{Kind, Strategy, Subresource};
use kube_api_schema::budget;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::schema::{CheckError, FieldValidation, SchemaRef};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::Proposal;

/// What a body holds: an object of a kind, or one of those that a subresource has of its own.
#[derive(Debug)]
pub(crate) struct Form<'k> {
    pub(crate) group: &'k str,
    pub(crate) version: &'k str,
    pub(crate) kind: &'k str,
    pub(crate) schema: SchemaRef,
    /// Knows what the schema does not say.
    strategy: Option<&'k dyn Strategy>,
}

impl<'k> Form<'k> {
    pub(crate) fn of(kind: &'k Kind) -> Self {
        let schema = kind.schema.clone();
        let strategy = Some(kind.strategy.as_ref());
        Self { group: &kind.group, version: &kind.version, kind: &kind.kind, schema, strategy }
    }

    pub(crate) fn of_part(part: &'k Subresource) -> Result<Self> {
        // All that later levels add to these is a token's `attestations`, which is not implemented and so stays unknown.
        let schema = part.schema(kube_api_schema::Level::V1_35).ok_or(Error::MethodNotAllowed)?;
        Ok(Self { group: &part.group, version: &part.version, kind: &part.kind, schema, strategy: None })
    }

    /// `apps/v1`, or `v1` in the core group.
    pub(crate) fn api_version(&self) -> String {
        let slash = if self.group.is_empty() { "" } else { "/" };
        format!("{}{slash}{}", self.group, self.version)
    }

    /// Refuses a body of another kind or version than the address names; it need not name any.
    pub(super) fn matches(&self, object: &Value) -> Result<()> {
        let Value::Object(map) = object else {
            return Err(Error::bad_request(
                "couldn't get version/kind; json parse error: the body is not an object",
            ));
        };
        let given = |key: &str| map.get(key).and_then(Value::as_str).unwrap_or_default();
        let (version, kind) = (given("apiVersion"), given("kind"));
        let (group, short) = version.split_once('/').unwrap_or(("", version));
        if !version.is_empty() && (group, short) != (self.group, self.version) {
            let expected = self.api_version();
            return Err(Error::bad_request(format!(
                "the API version in the data ({version}) does not match the expected API version ({expected})"
            )));
        }
        if !kind.is_empty() && kind != self.kind {
            let message = format!("{}, Kind={kind} cannot be handled as a {}", self.api_version(), self.kind);
            return Err(Error::bad_request(message));
        }
        Ok(())
    }

    /// Brings a proposal into the shape of its kind. Returns it with warnings.
    pub(crate) fn shape(&self, proposal: Proposal, options: &WriteOptions) -> Result<(Value, Vec<String>)> {
        let Proposal { mut object, duplicates, patch, .. } = proposal;
        self.matches(&object)?;
        let checked = self.check(&mut object, &duplicates, options.validation);
        let warnings = checked.map_err(|error| self.malformed(patch.as_deref(), &error))?;
        Ok((object, warnings))
    }

    /// Brings an object into shape, whatever knows about it: the schema, and then the kind.
    pub(super) fn check(
        &self,
        object: &mut Value,
        duplicates: &[String],
        validation: FieldValidation,
    ) -> Result<Vec<String>, CheckError> {
        let check = || {
            let mut found = self.schema.check(object, duplicates, FieldValidation::Warn)?;
            let unknown = self.strategy.into_iter().flat_map(|strategy| strategy.prune(object));
            found.extend(unknown.map(|path| format!("unknown field \"{path}\"")));
            Ok(found)
        };
        let found = budget::growing(check).unwrap_or(Err(CheckError::TooLarge))?;
        match validation {
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Strict if !found.is_empty() => Err(CheckError::Strict(found)),
            _ => Ok(found),
        }
    }

    /// Upstream answers a patch that makes a malformed object as a patch that is invalid.
    pub(super) fn malformed(&self, patch: Option<&[u8]>, error: &CheckError) -> Error {
        if *error == CheckError::TooLarge {
            return Error::TooComplex;
        }
        let Some(patch) = patch else {
            return Error::bad_request(error.for_kind(self.kind, self.version));
        };
        let errors = vec![FieldError::invalid("patch", String::from_utf8_lossy(patch), error.to_string())];
        Error::Invalid { kind: String::new(), group: String::new(), name: String::new(), errors }
    }

    /// Runs a validation within the budget of errors.
    pub(crate) fn validate(&self, name: &str, step: impl FnOnce() -> Vec<FieldError>) -> Result<()> {
        self.invalid(name, budget::errors::validating(step))
    }

    /// The error for what validation found, if anything.
    pub(crate) fn invalid(&self, name: &str, errors: Vec<FieldError>) -> Result<()> {
        if errors.is_empty() {
            return Ok(());
        }
        let (kind, group) = (self.kind.to_owned(), self.group.to_owned());
        Err(Error::Invalid { kind, group, name: name.to_owned(), errors })
    }
}
