//! Server-side apply.
//!
//! An apply configuration is merged into the live object, which also yields the new `managedFields`. The result
//! then takes the path of any other update, or that of a create if the object does not exist.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::{
    self, ApiVersions, ApplyError, Conversions, LiveObject, ManagedFieldsOperation, ManagedFieldsScope,
};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::{self, Decoded};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::schema::{CheckError, FieldValidation};
use kube_api_values::yaml::Document;
use serde_json::Value;

use super::{ExpectedBodyKind, Registry, ResourceRequestContext, SubmittedObject, WriteResult};

/// A decoded apply configuration and the warnings for the client.
#[derive(Debug)]
pub(crate) struct ApplyConfiguration {
    pub(crate) value: Value,
    pub(crate) warnings: Vec<String>,
}

impl ApplyConfiguration {
    /// Decodes the body of an apply request and checks that it has the expected kind.
    pub(crate) fn decode(
        body_type: &ExpectedBodyKind<'_>,
        body: &[u8],
        options: &WriteOptions,
    ) -> Result<Self> {
        let Decoded { value, duplicates } =
            decode::yaml_or_json(body).map_err(|error| error.to_request_error("error decoding YAML: "))?;

        // Unlike other bodies, an apply configuration must state its type.
        let version = value["apiVersion"].as_str().unwrap_or_default();
        let kind = value["kind"].as_str().unwrap_or_default();
        if version != body_type.api_version() || kind != body_type.kind {
            // Upstream prints `group/version` even for the core group, as in `/v1, Kind=Pod`.
            let slash = if version.contains('/') { "" } else { "/" };
            return Err(Error::bad_request(format!("invalid object type: {slash}{version}, Kind={kind}")));
        }
        if value.at("/metadata/managedFields").is_some_and(|managed_fields| !managed_fields.is_null()) {
            return Err(Error::bad_request("metadata.managedFields must be nil"));
        }

        let mut warnings = Vec::new();
        if options.validation != FieldValidation::Ignore
            && let Some(path) = duplicates.first()
        {
            let message = duplicate_key_message(body, path);
            if options.validation == FieldValidation::Strict {
                return Err(Error::bad_request(format!("error strict decoding YAML: {message}")));
            }
            warnings.push(message);
        }
        Ok(Self { value, warnings })
    }
}

impl Registry {
    /// Applies a configuration to an existing object.
    pub(super) async fn apply(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        body: &[u8],
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let config = ApplyConfiguration::decode(&ExpectedBodyKind::for_kind(&subject.kind), body, options)?;
        let written = self
            .guaranteed_update(subject, part, options, |live| {
                self.merge_applied(subject, part, Some(live), &config.value, options)
            })
            .await?;
        Ok(written.with_warnings(config.warnings))
    }

    /// Creates an object from an apply configuration. The caller must have authorized the `create` verb.
    pub(crate) async fn apply_new(
        &self,
        subject: &ResourceRequestContext,
        body: &[u8],
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let config = ApplyConfiguration::decode(&ExpectedBodyKind::for_kind(&subject.kind), body, options)?;

        // A UID is a precondition, which an object that does not exist cannot meet.
        let uid = meta(&config.value, "uid");
        if !uid.is_empty() {
            let detail = format!(
                "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            );
            return Err(Error::Conflict { target: subject.target(), detail });
        }

        let submitted =
            self.merge_applied(subject, ResourceOrSubresource::MainResource, None, &config.value, options)?;
        let written = self.create_submitted(subject, submitted, options).await?;
        Ok(written.with_warnings(config.warnings))
    }

    /// Merges an apply configuration into the live object, if any, and returns the result.
    fn merge_applied(
        &self,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        live: Option<&LiveObject>,
        config: &Value,
        options: &WriteOptions,
    ) -> Result<SubmittedObject> {
        let no_conversions = Conversions::default();
        let versions = ApiVersions {
            kind: &subject.kind,
            served: &self.catalog().kinds,
            scope: ManagedFieldsScope::new(&subject.kind, part),
            conversions: live.map_or(&no_conversions, |live| &live.conversions),
        };
        let manager = self.field_manager(subject, options, ManagedFieldsOperation::Apply);
        let current = live.map(|live| (&live.object, live.managed_fields.as_str()));

        let applied = apply::apply(current, config, &versions, &manager, options.force)
            .map_err(|error| apply_error(subject, config, error))?;
        Ok(SubmittedObject { managed_fields: Some(applied.managed_fields), ..applied.object.into() })
    }
}

/// Converts the failure of a merge into an API error.
pub(super) fn apply_error(subject: &ResourceRequestContext, config: &Value, error: ApplyError) -> Error {
    match error {
        ApplyError::Conflicts(conflicts) => Error::ApplyConflict(conflicts),
        ApplyError::SchemaMismatch(_) if is_too_large(subject, config) => Error::TooComplex,
        ApplyError::SchemaMismatch(message) => {
            let kind = &subject.kind;
            let name = meta(config, "name");
            let namespace = meta(config, "namespace");
            Error::Untyped(format!(
                "failed to create typed patch object ({namespace}/{name}; {}/{}, Kind={}): {message}",
                kind.group, kind.version, kind.kind
            ))
        }
    }
}

/// Whether an ill-typed configuration also exceeds the size limit, which is a more useful error than a 500.
fn is_too_large(subject: &ResourceRequestContext, config: &Value) -> bool {
    let body_type = ExpectedBodyKind::for_kind(&subject.kind);
    body_type.check(&mut config.clone(), &[], FieldValidation::Ignore) == Err(CheckError::TooLarge)
}

/// Formats the error for a duplicate key like upstream's YAML parser.
fn duplicate_key_message(body: &[u8], path: &str) -> String {
    let cause = match Document::from_slice(body).and_then(Document::strict) {
        Ok(_) => format!("key {path:?} already set in map"),
        Err(error) => error.to_string(),
    };
    format!("error converting YAML to JSON: yaml: unmarshal errors:\n  {cause}")
}
