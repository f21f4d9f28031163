//! What is special about requests that write: who owns the fields, and that whoever creates by them may create.

use bytes::Bytes;
use kube_api_kinds::kinds::Part;
use kube_api_kinds::notes;
use kube_api_schema::decode::Decoded;
use kube_api_schema::decode::MediaType;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{given_version, is_deleting};
use kube_api_schema::schema::FieldValidation;
use kube_api_storage::request::{Verb, WriteOptions};

use super::Inner;
use super::call::Call;
use super::input::{parse, patch_type, replacement};
use crate::policy::auth::{Attributes, Question};
use crate::registry::{PatchType, Subject, Written};

/// How often an object is looked for again that somebody else creates or deletes meanwhile.
const ATTEMPTS: usize = 5;
/// The most bytes a manager's name has.
const MAX_MANAGER: usize = 128;

/// The options of a write. Who does not say who they are is called as their program is.
pub(super) fn options(call: &Call) -> Result<WriteOptions> {
    let query = call.query();
    let kind = match call.info.verb {
        Verb::Patch => "PatchOptions",
        Verb::Update => "UpdateOptions",
        _ => "CreateOptions",
    };
    let errors = complaints(call, query.text("fieldManager"), query.get("force").is_some());
    let mut options = WriteOptions::of_kind(kind, &query, errors)?;
    notes::keep_options(["fieldManager", "fieldValidation"].map(|key| (key, query.get(key).map(Into::into))));
    if MediaType::from_content_type(call.content_type()) == Some(MediaType::Protobuf) {
        // Protobuf has no unknown fields to complain of: a newer client sends those of its own level.
        options.validation = FieldValidation::Ignore;
    }
    if options.manager.is_empty() {
        let agent = call.parts.headers.get(http::header::USER_AGENT).and_then(|agent| agent.to_str().ok());
        options.manager = program(agent.unwrap_or_default());
    }
    Ok(options)
}

fn complaints(call: &Call, manager: &str, says_force: bool) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if call.info.verb == Verb::Patch {
        let applies = call.content_type().starts_with("application/apply-patch");
        if applies && manager.is_empty() {
            errors.push(FieldError::required("fieldManager", "is required for apply patch"));
        }
        if !applies && says_force {
            errors.push(FieldError::forbidden("force", "may not be specified for non-apply patch"));
        }
    }
    if manager.len() > MAX_MANAGER {
        errors.push(FieldError::too_long("fieldManager", MAX_MANAGER));
    }
    for (at, letter) in manager.char_indices().filter(|(_, letter)| !is_printable(*letter)) {
        let detail = format!("invalid character U+{:04X} (at position {at})", u32::from(letter));
        errors.push(FieldError::invalid("fieldManager", manager, detail));
    }
    errors
}

fn is_printable(letter: char) -> bool {
    letter == ' ' || !(letter.is_control() || letter.is_whitespace())
}

/// What stands before the first slash of a `User-Agent`, as far as it can be a manager's name.
fn program(agent: &str) -> String {
    let name = agent.split('/').next().unwrap_or_default();
    let mut length = 0;
    let fits = |letter: &char| {
        length += letter.len_utf8();
        length <= MAX_MANAGER
    };
    name.chars().filter(|letter| is_printable(*letter)).take_while(fits).collect()
}

/// What creates an object that is not there.
enum Edit {
    Apply(Bytes),
    Replace(Decoded),
}

impl Inner {
    /// Creates an object. Who finds its name taken is told if that is not for long.
    pub(super) async fn created(&self, call: &Call, subject: &Subject, body: &Bytes) -> Result<Written> {
        let made = self.registry.create(subject, parse(call, body)?, &options(call)?).await;
        let Err(error @ Error::AlreadyExists(taken)) = &made else { return made };
        let other = self.registry.nearby(&taken.group, &taken.resource, &subject.namespace, &taken.name);
        if !Box::pin(other).await.is_ok_and(|other| other.is_some_and(|other| is_deleting(&other))) {
            return made;
        }
        let mut status = error.status();
        status["message"] = format!("object is being deleted: {error}").into();
        Err(Error::Refused(Box::new(status)))
    }

    /// Patches an object. One that is applied need not exist, if its sender may create it.
    pub(super) async fn patched(
        &self,
        call: &Call,
        subject: &Subject,
        part: Part,
        body: Bytes,
    ) -> Result<Written> {
        let patch = patch_type(call, &subject.kind)?;
        let options = options(call)?;
        if (patch, part) != (PatchType::Apply, Part::Whole) {
            return self.registry.patch(subject, part, (patch, body), &options).await;
        }
        Box::pin(self.put(call, subject, &Edit::Apply(body), &options)).await
    }

    /// Replaces an object. Those of some kinds need not exist, if their sender may create them.
    pub(super) async fn replaced(
        &self,
        call: &Call,
        subject: &Subject,
        part: Part,
        body: &Bytes,
    ) -> Result<Written> {
        let options = options(call)?;
        let proposal = replacement(call, body)?;
        let creates = subject.kind.strategy.lifecycle().create_on_update;
        if !creates || part != Part::Whole || given_version(&proposal.object).is_some() {
            return self.registry.update(subject, part, proposal, &options).await;
        }
        Box::pin(self.put(call, subject, &Edit::Replace(parse(call, body)?), &options)).await
    }

    /// Changes an object, or creates it if that is allowed, too.
    async fn put(
        &self,
        call: &Call,
        subject: &Subject,
        edit: &Edit,
        options: &WriteOptions,
    ) -> Result<Written> {
        let (whole, registry) = (Part::Whole, &self.registry);
        let mut result = Err(Error::modified(subject.target()));
        for _ in 0..ATTEMPTS {
            result = match edit {
                Edit::Apply(body) => {
                    registry.patch(subject, whole, (PatchType::Apply, body.clone()), options).await
                }
                Edit::Replace(body) => registry.update(subject, whole, body.clone(), options).await,
            };
            // What else is missing, such as the role of a binding, is not made by this.
            if !matches!(&result, Err(Error::NotFound(missing)) if *missing == subject.target()) {
                break;
            }
            let mut info = call.info.clone();
            info.verb = Verb::Create;
            self.authorize(&Question::new(Attributes { user: call.user.clone(), info })).await?;
            result = match edit {
                Edit::Apply(body) => registry.apply_new(subject, body, options).await,
                Edit::Replace(body) => registry.create(subject, body.clone(), options).await,
            };
            if !matches!(result, Err(Error::AlreadyExists(_))) {
                break;
            }
        }
        result
    }
}
