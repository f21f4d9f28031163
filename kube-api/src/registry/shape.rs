//! The first steps of every write: a body is what its address says, looks as upstream's types do, and says what was left out.

use bytes::Bytes;
use kube_api_kinds::apply::{Owners, take_given};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::budget;
use kube_api_schema::decode::{Decoded, MediaType, decode};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting::{PARSER_LIMIT, depth};
use kube_api_schema::object::{meta, meta_mut, set_meta};
use kube_api_schema::schema::{CheckError, Fault};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Form, Registry, Subject};

/// What an object is to become.
#[derive(Debug, Clone)]
pub(crate) struct Proposal {
    pub(crate) object: Value,
    pub(crate) duplicates: Vec<String>,
    /// The patch that made it, if one did.
    pub(crate) patch: Option<Bytes>,
    /// What the client says about owners, if that is not in the object.
    pub(crate) given: Option<Box<RawValue>>,
    /// Who then owns its fields, if that is decided: the text of its `managedFields`.
    pub(crate) owners: Option<String>,
}

impl From<Value> for Proposal {
    fn from(object: Value) -> Self {
        Self { object, duplicates: Vec::new(), patch: None, given: None, owners: None }
    }
}

impl From<Decoded> for Proposal {
    fn from(body: Decoded) -> Self {
        Self { duplicates: body.duplicates, ..body.value.into() }
    }
}

/// A proposal in the shape of its kind.
#[derive(Debug)]
pub(super) struct Shaped {
    pub(super) object: Value,
    /// What it replaces.
    pub(super) current: Value,
    pub(super) warnings: Vec<String>,
}

impl Registry {
    /// Checks a question against its kind's schema and fills in defaults. Returns warnings.
    pub(crate) fn shape(
        &self,
        kind: &Kind,
        object: &mut Value,
        duplicates: &[String],
        options: &WriteOptions,
    ) -> Result<Vec<String>> {
        let proposal = Proposal { duplicates: duplicates.to_vec(), ..object.take().into() };
        let (shaped, warnings) = Form::of(kind).shape(proposal, options)?;
        *object = shaped;
        budget::growing(|| kind.default(object))?;
        Ok(warnings)
    }
}

impl Proposal {
    /// Takes out what the client says about owners, unless that is `known`.
    pub(super) fn take_given(&mut self, known: &str) -> Result<Option<Owners>> {
        // An earlier release stored entries that are too deep to decode, and a client may send them back in another order.
        let is_too_deep = |text: &str| depth(text.as_bytes()) > PARSER_LIMIT;
        let is_known = |given: &str| given == known || (is_too_deep(given) && is_too_deep(known));
        if let Some(given) = self.given.take().filter(|given| !is_known(given.get())) {
            let given = decode(given.get().as_bytes(), MediaType::Json)
                .map_err(|error| Error::undecodable("", &error))?;
            self.duplicates
                .extend(given.duplicates.iter().map(|path| format!("metadata.managedFields{path}")));
            set_meta(&mut self.object, "managedFields", given.value);
        }
        Ok(take_given(&mut self.object, known))
    }

    /// Checks what an object is to become against its kind's schema. What is malformed in the store already, and is proposed again, is
    /// taken out: whoever removes a finalizer need not know what is wrong with the rest.
    pub(super) fn shape(self, kind: &Kind, current: Value, options: &WriteOptions) -> Result<Shaped> {
        let form = Form::of(kind);
        let Self { mut object, duplicates, patch, .. } = self;
        form.matches(&object)?;
        let checked = form.check(&mut object, &duplicates, options.validation);
        match checked {
            Ok(warnings) => Ok(Shaped { object, current, warnings }),
            Err(error) => matches!(error, CheckError::Type(_))
                .then(|| budget::growing(|| mend(&form, object, current)).ok()?)
                .flatten()
                .ok_or_else(|| form.malformed(patch.as_deref(), &error)),
        }
    }
}

fn mend(form: &Form<'_>, mut object: Value, mut current: Value) -> Option<Shaped> {
    let known = form.schema.mend(&mut current);
    let faults = if known.is_empty() { return None } else { form.schema.mend(&mut object) };
    let warning = |(path, _): &Fault| format!("{path}: removed, the stored value was malformed");
    let warnings = faults.iter().map(warning).collect();
    faults.iter().all(|fault| known.contains(fault)).then_some(Shaped { object, current, warnings })
}

/// Brings the names in the address and in the body together.
pub(crate) fn address(subject: &Subject, object: &mut Value) -> Result<()> {
    let namespace = meta(object, "namespace");
    if subject.kind.is_namespaced() {
        if !namespace.is_empty() && namespace != subject.namespace {
            let message =
                "the namespace of the provided object does not match the namespace sent on the request";
            return Err(Error::bad_request(message));
        }
        set_meta(object, "namespace", subject.namespace.clone());
    } else if let Some(metadata) = meta_mut(object) {
        metadata.remove("namespace");
    }
    let (url, name) = (&subject.name, meta(object, "name"));
    if name.is_empty() && !url.is_empty() {
        set_meta(object, "name", url.clone());
    } else if !url.is_empty() && name != url {
        return Err(Error::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({url})"
        )));
    }
    Ok(())
}
