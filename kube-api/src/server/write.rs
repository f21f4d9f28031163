//! The create, update and patch handlers: field manager options, and authorizing `create` when an update or
//! apply creates the object.

use bytes::Bytes;
use kube_api_http::request::{QueryParams, Verb, WriteOptions};
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::Decoded;
use kube_api_schema::decode::MediaType;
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

/// Parses the options of a write. The field manager defaults to the product name in the `User-Agent`.
pub(super) fn write_options(call: &ApiRequest) -> Result<WriteOptions> {
    let query = if call.info.verb == Verb::Get { QueryParams::default() } else { call.query() };
    let kind = match call.info.verb {
        Verb::Patch => "PatchOptions",
        Verb::Update => "UpdateOptions",
        _ => "CreateOptions",
    };
    let errors = validate_options(call, query.text("fieldManager"), query.get("force").is_some());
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
        let user_agent =
            call.parts.headers.get(http::header::USER_AGENT).and_then(|user_agent| user_agent.to_str().ok());
        options.manager = manager_from_user_agent(user_agent.unwrap_or_default());
    }

    Ok(options)
}

fn validate_options(call: &ApiRequest, manager: &str, has_force: bool) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if call.info.verb == Verb::Patch {
        let is_apply = call.content_type().starts_with("application/apply-patch");
        if is_apply && manager.is_empty() {
            errors.push(FieldError::required("fieldManager", "is required for apply patch"));
        }
        if !is_apply && has_force {
            errors.push(FieldError::forbidden("force", "may not be specified for non-apply patch"));
        }
    }
    if manager.len() > MAX_FIELD_MANAGER_BYTES {
        errors.push(FieldError::too_long("fieldManager", MAX_FIELD_MANAGER_BYTES));
    }
    for (at, ch) in manager.char_indices().filter(|(_, ch)| !is_printable(*ch)) {
        let detail = format!("invalid character U+{:04X} (at position {at})", u32::from(ch));
        errors.push(FieldError::invalid("fieldManager", manager, detail));
    }
    errors
}

fn is_printable(ch: char) -> bool {
    ch == ' ' || !(ch.is_control() || ch.is_whitespace())
}

/// Derives a valid field manager name from the part of a `User-Agent` before the first slash.
fn manager_from_user_agent(user_agent: &str) -> String {
    let name = user_agent.split('/').next().unwrap_or_default();
    let mut length = 0;
    let fits = |ch: &char| {
        length += ch.len_utf8();
        length <= MAX_FIELD_MANAGER_BYTES
    };
    name.chars().filter(|ch| is_printable(*ch)).take_while(fits).collect()
}

/// Adds upstream's words to the type error of a strategic merge patch. They do not name the field, so ours stay.
fn reword_type_error(mut error: Error) -> Error {
    if let Error::Invalid { errors, .. } = &mut error
        && let [only] = errors.as_mut_slice()
        && let Some(summary) = type_error_summary(&only.detail)
    {
        only.detail = format!("{summary} ({})", only.detail);
    }
    error
}

fn type_error_summary(detail: &str) -> Option<String> {
    let found = match detail.strip_prefix("json: cannot unmarshal ")?.split(' ').next()? {
        "array" => "slice",
        "object" => "map",
        "number" => "int64",
        other => other,
    };

    let (_, expected) = detail.rsplit_once(" of type ")?;
    let targets = [("map[", "map from"), ("[]", "slice from"), ("v", "struct from:")];
    let (_, target) = targets.iter().find(|(prefix, _)| expected.starts_with(prefix))?;
    Some(format!("cannot restore {target} {found}"))
}

/// A write that creates the object if it does not exist.
enum UpsertBody {
    Apply(Bytes),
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

        let existing =
            self.registry.get_cached(&target.group, &target.resource, &subject.namespace, &target.name);
        let is_being_deleted = Box::pin(existing)
            .await
            .is_ok_and(|existing| existing.is_some_and(|existing| is_deleting(&existing)));
        if !is_being_deleted {
            return result;
        }

        let mut status = error.status();
        status["message"] = format!("object is being deleted: {error}").into();
        Err(Error::Refused(Box::new(status)))
    }

    /// Patches an object. Server-side apply creates a missing object if the user may create it.
    pub(super) async fn handle_patch(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        part: ResourceOrSubresource,
        body: Bytes,
    ) -> Result<WriteResult> {
        let patch = patch_type(call, &subject.kind)?;
        let options = write_options(call)?;
        if (patch, part) != (PatchType::Apply, ResourceOrSubresource::MainResource) {
            let result = self.registry.patch(subject, part, (patch, body), &options).await;
            return if patch == PatchType::Strategic { result.map_err(reword_type_error) } else { result };
        }
        Box::pin(self.upsert(call, subject, &UpsertBody::Apply(body), &options)).await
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
        let proposal = parse_update(call, &subject.kind.kind, body)?;
        let creates = subject.kind.rules.lifecycle().create_on_update;
        if !creates
            || part != ResourceOrSubresource::MainResource
            || resource_version_precondition(&proposal.object).is_some()
        {
            return self.registry.update(subject, part, proposal, &options).await;
        }
        Box::pin(self.upsert(
            call,
            subject,
            &UpsertBody::Replace(parse(call, &subject.kind.kind, body)?),
            &options,
        ))
        .await
    }

    /// Updates an object, or creates it after authorizing the `create` verb.
    async fn upsert(
        &self,
        call: &ApiRequest,
        subject: &ResourceRequestContext,
        edit: &UpsertBody,
        options: &WriteOptions,
    ) -> Result<WriteResult> {
        let whole = ResourceOrSubresource::MainResource;
        let registry = &self.registry;
        let mut result = Err(Error::modified(subject.target()));
        for _ in 0..MAX_ATTEMPTS {
            result = match edit {
                UpsertBody::Apply(body) => {
                    registry.patch(subject, whole, (PatchType::Apply, body.clone()), options).await
                }
                UpsertBody::Replace(body) => registry.update(subject, whole, body.clone(), options).await,
            };
            // Fall back to a create only if the requested object itself is missing, rather than a related
            // object such as a binding's role.
            if !matches!(&result, Err(Error::NotFound(missing)) if *missing == subject.target()) {
                break;
            }
            let mut info = call.info.clone();
            info.verb = Verb::Create;
            self.authorize(&Request::new(call.user.clone(), info)).await?;
            result = match edit {
                UpsertBody::Apply(body) => registry.apply_new(subject, body, options).await,
                UpsertBody::Replace(body) => registry.create(subject, body.clone(), options).await,
            };
            if !matches!(result, Err(Error::AlreadyExists(_))) {
                break;
            }
        }
        result
    }
}
