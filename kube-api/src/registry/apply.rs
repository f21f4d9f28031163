//! Server-side apply.

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply;
use kube_api_kinds::apply::{
    ApiVersions, ApplyError, Conversions, LiveObject, ManagedFieldsOperation, ManagedFieldsScope,
};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode;
use kube_api_schema::decode::Decoded;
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
    pub(crate) fn decode(form: &ExpectedBodyKind<'_>, body: &[u8], options: &WriteOptions) -> Result<Self> {
        let Decoded { value, duplicates } =
            decode::yaml_or_json(body).map_err(|error| error.to_request_error("error decoding YAML: "))?;
        let text = |key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default();
        let version = text("apiVersion");
        let kind = text("kind");
        if version != form.api_version() || kind != form.kind {
            let slash = if version.contains('/') { "" } else { "/" };
            return Err(Error::bad_request(format!("invalid object type: {slash}{version}, Kind={kind}")));
        }
        if value.at("/metadata/managedFields").is_some_and(|managed_fields| !managed_fields.is_null()) {
            return Err(Error::bad_request("metadata.managedFields must be nil"));
        }
        let duplicate_path = duplicates.first().filter(|_| options.validation != FieldValidation::Ignore);
        let message = duplicate_path.map(|path| duplicate_key_message(body, path));
        match message {
            Some(message) if options.validation == FieldValidation::Strict => {
                Err(Error::bad_request(format!("error strict decoding YAML: {message}")))
            }
            message => Ok(Self { value, warnings: message.into_iter().collect() }),
        }
    }
}

/// Formats the error for a duplicate key like upstream's YAML parser.
fn duplicate_key_message(body: &[u8], path: &str) -> String {
    let found = Document::from_slice(body).and_then(Document::strict).err();
    let cause = found.map_or_else(|| format!("key {path:?} already set in map"), |error| error.to_string());
    format!("error converting YAML to JSON: yaml: unmarshal errors:\n  {cause}")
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
        let ApplyConfiguration { value, warnings } =
            ApplyConfiguration::decode(&ExpectedBodyKind::for_kind(&subject.kind), body, options)?;
        let make = |live: &LiveObject| self.merge_applied(subject, part, Some(live), &value, options);
        self.guaranteed_update(subject, part, options, make)
            .await
            .map(|written| written.with_warnings(warnings))
    }

    /// Creates an object from an apply configuration. The caller must have authorized the `create` verb.
    pub(crate) async fn apply_new(
        &self,
        subject: &ResourceRequestContext,
        body: &[u8],
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let ApplyConfiguration { value, warnings } =
            ApplyConfiguration::decode(&ExpectedBodyKind::for_kind(&subject.kind), body, options)?;
        let uid = meta(&value, "uid");
        if !uid.is_empty() {
            let detail = format!(
                "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            );
            return Err(Error::Conflict { target: subject.target(), detail });
        }
        let proposal =
            self.merge_applied(subject, ResourceOrSubresource::MainResource, None, &value, options)?;
        self.create_proposed(subject, proposal, options).await.map(|written| written.with_warnings(warnings))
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
        let none = Conversions::default();
        let versions = ApiVersions {
            kind: &subject.kind,
            served: &self.catalog().kinds,
            scope: ManagedFieldsScope::new(&subject.kind, part),
            conversions: live.map_or(&none, |live| &live.conversions),
        };

        let applied = apply::apply(
            live.map(|live| (&live.object, live.managed_fields.as_str())),
            config,
            &versions,
            &self.field_writer(subject, options, ManagedFieldsOperation::Apply),
            options.force,
        );
        match applied {
            Ok(applied) => {
                Ok(SubmittedObject { managed_fields: Some(applied.managed_fields), ..applied.object.into() })
            }
            Err(refusal) => Err(apply_error(subject, config, refusal)),
        }
    }
}

pub(super) fn apply_error(subject: &ResourceRequestContext, config: &Value, refusal: ApplyError) -> Error {
    match refusal {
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
    ExpectedBodyKind::for_kind(&subject.kind).check(&mut config.clone(), &[], FieldValidation::Ignore)
        == Err(CheckError::TooLarge)
}
