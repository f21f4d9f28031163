//! The create, update and patch handlers: field manager options, and authorizing `create` when an update or
//! apply creates the object.

use bytes::Bytes;
use http::header::USER_AGENT;
use kube_api_http::request::{QueryParams, Verb, WriteOptions};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::{Decoded, MediaType};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{is_deleting, resource_version_precondition};
use kube_api_schema::schema::FieldValidation;

use super::ApiServerState;
use super::call::ApiRequest;
use super::input::{parse, parse_update, patch_type};
use crate::policy::auth::Request;
use crate::registry::{PatchType, ResourceRequestContext, WriteResult};

/// The maximum number of attempts when the object is created or deleted concurrently.
const MAX_ATTEMPTS: usize = 5;
/// The maximum length of a field manager name, in bytes.
const MAX_FIELD_MANAGER_BYTES: usize = 128;

/// A write that creates the object if it does not exist.
enum UpsertBody {
    /// The configuration of a server-side apply.
    Apply(Bytes),
    /// The object of an update.
    Replace(Decoded),
}

impl ApiServerState {
    /// Creates an object. The `AlreadyExists` error says so if the existing object is being deleted.
    pub(super) async fn handle_create(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        body: &Bytes,
    ) -> Result<WriteResult> {
        let options = write_options(call)?;
        let object = parse(call, &subject.kind.kind, body)?;
        let result = self.registry.create(subject, object, &options).await;
        let Err(error @ Error::AlreadyExists(target)) = &result else { return result };

        // The lookup only improves the message, so its own failure is not reported.
        let lookup =
            self.registry.get_cached(&target.group, &target.resource, &subject.namespace, &target.name);
        if let Ok(Some(existing)) = Box::pin(lookup).await
            && is_deleting(&existing)
        {
            let mut status = error.status();
            status["message"] = format!("object is being deleted: {error}").into();
            return Err(Error::Refused(Box::new(status)));
        }
        result
    }

    /// Replaces an object. For kinds that allow create-on-update, creates a missing object if the user may
    /// create it.
    pub(super) async fn handle_update(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        body: &Bytes,
    ) -> Result<WriteResult> {
        let options = write_options(call)?;
        let submitted = parse_update(call, &subject.kind.kind, body)?;

        // A resourceVersion refers to an existing object, so an update that has one never creates.
        let may_create = subject.kind.rules.lifecycle().create_on_update
            && part == ResourceOrSubresource::MainResource
            && resource_version_precondition(&submitted.object).is_none();
        if !may_create {
            return self.registry.update(subject, part, submitted, &options).await;
        }

        // A create needs the whole object, including the `managedFields` that `parse_update` has split off.
        let body = UpsertBody::Replace(parse(call, &subject.kind.kind, body)?);
        Box::pin(self.upsert(call, subject, &body, &options)).await
    }

    /// Patches an object. Server-side apply creates a missing object if the user may create it.
    pub(super) async fn handle_patch(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        body: Bytes,
    ) -> Result<WriteResult> {
        let patch_type = patch_type(call, &subject.kind)?;
        let options = write_options(call)?;
        if patch_type == PatchType::Apply && part == ResourceOrSubresource::MainResource {
            return Box::pin(self.upsert(call, subject, &UpsertBody::Apply(body), &options)).await;
        }

        self.registry.patch(subject, part, patch_type, body, &options).await
    }

    /// Updates an object, or creates it after authorizing the `create` verb.
    async fn upsert(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        body: &UpsertBody,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let part = ResourceOrSubresource::MainResource;
        let registry = &self.registry;

        let mut attempt = 1;
        loop {
            let updated = match body {
                UpsertBody::Apply(config) => {
                    registry.patch(subject, part, PatchType::Apply, config.clone(), options).await
                }
                UpsertBody::Replace(object) => registry.update(subject, part, object.clone(), options).await,
            };
            match updated {
                // Fall back to a create only if the requested object itself is missing, rather than a related
                // object such as a binding's role.
                Err(Error::NotFound(missing)) if missing == subject.target() => {}
                result => return result,
            }

            // So far, the request is only authorized to update or patch.
            let mut info = call.info.clone();
            info.verb = Verb::Create;
            self.authorize(&Request::new(call.user.clone(), info)).await?;

            let created = match body {
                UpsertBody::Apply(config) => registry.apply_new(subject, config, options).await,
                UpsertBody::Replace(object) => registry.create(subject, object.clone(), options).await,
            };
            match created {
                // Another client has created the object meanwhile, so there is one to update.
                Err(Error::AlreadyExists(_)) if attempt < MAX_ATTEMPTS => attempt += 1,
                result => return result,
            }
        }
    }
}

/// Parses the options of a write. The field manager defaults to the product name in the `User-Agent`.
pub(super) fn write_options(call: &ApiRequest) -> Result<WriteOptions> {
    // The `get` of a subresource shares its handler with the writes, but has none of their options.
    let query = if call.info.verb == Verb::Get { QueryParams::default() } else { call.query() };
    let kind = match call.info.verb {
        Verb::Patch => "PatchOptions",
        Verb::Update => "UpdateOptions",
        _ => "CreateOptions",
    };
    let errors = validate_options(call, &query);
    let mut options = WriteOptions::parse_as(kind, &query, errors)?;

    // Webhooks and policies see what the client sent, without the adjustments below.
    for key in ["fieldManager", "fieldValidation"] {
        if let Some(value) = query.get(key) {
            options.admission.given.insert(key.to_owned(), value.into());
        }
    }

    if MediaType::from_content_type(call.content_type()) == Some(MediaType::Protobuf) {
        // Ignore unknown fields in protobuf, since a newer client always sends the fields of its own version.
        options.validation = FieldValidation::Ignore;
    }

    if options.manager.is_empty() {
        let user_agent = call.parts.headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        options.manager = manager_from_user_agent(user_agent.unwrap_or_default());
    }
    Ok(options)
}

/// Validates the `fieldManager` and `force` parameters.
fn validate_options(call: &ApiRequest, query: &QueryParams<'_>) -> Vec<FieldError> {
    let manager = query.text("fieldManager");
    let mut errors = Vec::new();

    if call.info.verb == Verb::Patch {
        let is_apply = call.content_type().starts_with("application/apply-patch");
        if is_apply && manager.is_empty() {
            errors.push(FieldError::required("fieldManager", "is required for apply patch"));
        }
        if !is_apply && query.get("force").is_some() {
            errors.push(FieldError::forbidden("force", "may not be specified for non-apply patch"));
        }
    }

    if manager.len() > MAX_FIELD_MANAGER_BYTES {
        errors.push(FieldError::too_long("fieldManager", MAX_FIELD_MANAGER_BYTES));
    }
    for (position, ch) in manager.char_indices() {
        if !is_printable(ch) {
            let detail = format!("invalid character U+{:04X} (at position {position})", u32::from(ch));
            errors.push(FieldError::invalid("fieldManager", manager, detail));
        }
    }
    errors
}

fn is_printable(ch: char) -> bool {
    ch == ' ' || !(ch.is_control() || ch.is_whitespace())
}

/// Derives a valid field manager name from the part of a `User-Agent` before the first slash.
fn manager_from_user_agent(user_agent: &str) -> String {
    let product = user_agent.split('/').next().unwrap_or_default();
    let mut manager: String = product.chars().filter(|ch| is_printable(*ch)).collect();
    manager.truncate(manager.floor_char_boundary(MAX_FIELD_MANAGER_BYTES));
    manager
}
