//! Applying configurations on the server.

use kube_api_compat::yaml::Document;
use kube_api_kinds::apply;
use kube_api_kinds::apply::{Compared, Live, Operation, Refusal, Scope};
use kube_api_kinds::kinds::Part;
use kube_api_schema::decode;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use kube_api_schema::pointer::Reach;
use kube_api_schema::schema::{CheckError, FieldValidation};
use kube_api_storage::request::WriteOptions;
use serde_json::Value;

use super::{Form, Proposal, Registry, Subject, Written};

/// A configuration that somebody applies, and what they should be warned about.
#[derive(Debug)]
pub(crate) struct Configuration {
    pub(crate) value: Value,
    pub(crate) warnings: Vec<String>,
}

impl Configuration {
    /// Reads the body of a request that applies an object of this form.
    pub(crate) fn read(form: &Form<'_>, body: &[u8], options: &WriteOptions) -> Result<Self> {
        let Decoded { value, duplicates } = decode::yaml_or_json(body)
            .map_err(|error| Error::undecodable("error decoding YAML: ", &error))?;
        let text = |key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default();
        let (version, kind) = (text("apiVersion"), text("kind"));
        if version != form.api_version() || kind != form.kind {
            let slash = if version.contains('/') { "" } else { "/" };
            return Err(Error::bad_request(format!("invalid object type: {slash}{version}, Kind={kind}")));
        }
        if value.at("/metadata/managedFields").is_some_and(|owners| !owners.is_null()) {
            return Err(Error::bad_request("metadata.managedFields must be nil"));
        }
        let twice = duplicates.first().filter(|_| options.validation != FieldValidation::Ignore);
        let complaint = twice.map(|path| duplicate(body, path));
        match complaint {
            Some(complaint) if options.validation == FieldValidation::Strict => {
                Err(Error::bad_request(format!("error strict decoding YAML: {complaint}")))
            }
            complaint => Ok(Self { value, warnings: complaint.into_iter().collect() }),
        }
    }
}

/// The complaint about a key that occurs twice, in the words of the parser that upstream uses.
fn duplicate(body: &[u8], path: &str) -> String {
    let found = Document::from_slice(body).and_then(Document::strict).err();
    let cause = found.map_or_else(|| format!("key {path:?} already set in map"), |error| error.to_string());
    format!("error converting YAML to JSON: yaml: unmarshal errors:\n  {cause}")
}

impl Registry {
    /// Applies a configuration to an object that exists.
    pub(super) async fn apply(
        &self,
        subject: &Subject,
        part: Part,
        body: &[u8],
        options: &WriteOptions,
    ) -> Result<Written> {
        let Configuration { value, warnings } = Configuration::read(&Form::of(&subject.kind), body, options)?;
        let make = |live: &Live| self.applied(subject, part, Some(live), &value, options);
        self.change(subject, part, options, make).await.map(|written| written.warned(warnings))
    }

    /// Creates an object from a configuration; the caller has made sure that its sender may.
    pub(crate) async fn apply_new(
        &self,
        subject: &Subject,
        body: &[u8],
        options: &WriteOptions,
    ) -> Result<Written> {
        let Configuration { value, warnings } = Configuration::read(&Form::of(&subject.kind), body, options)?;
        let uid = meta(&value, "uid");
        if !uid.is_empty() {
            let detail = format!(
                "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            );
            return Err(Error::Conflict { target: subject.target(), detail });
        }
        let proposal = self.applied(subject, Part::Whole, None, &value, options)?;
        self.create_proposed(subject, proposal, options).await.map(|written| written.warned(warnings))
    }

    /// What an object becomes when a configuration of its kind is applied to it.
    pub(crate) fn applied(
        &self,
        subject: &Subject,
        part: Part,
        live: Option<&Live>,
        config: &Value,
        options: &WriteOptions,
    ) -> Result<Proposal> {
        let nobody = Compared::default();
        let compared = live.map_or(&nobody, |live| &live.elsewhere);
        let elsewhere = |version: &str, old: &Value, new: &Value| {
            self.changes_elsewhere(&subject.kind, part, version, (old, new), compared)
        };
        let applied = apply::apply(
            live.map(|live| (&live.object, live.owners.as_str())),
            config,
            &Scope::new(&subject.kind, part),
            &self.writer(subject, options, Operation::Apply),
            &elsewhere,
            options.force,
        );
        match applied {
            Ok(applied) => Ok(Proposal { owners: Some(applied.owners), ..applied.object.into() }),
            Err(refusal) => Err(refused(subject, config, refusal)),
        }
    }
}

fn refused(subject: &Subject, config: &Value, refusal: Refusal) -> Error {
    match refusal {
        Refusal::Conflicts(conflicts) => Error::ApplyConflict(conflicts),
        Refusal::Untyped(_) if is_too_large(subject, config) => Error::TooComplex,
        Refusal::Untyped(complaint) => {
            let (kind, name, namespace) = (&subject.kind, meta(config, "name"), meta(config, "namespace"));
            Error::Untyped(format!(
                "failed to create typed patch object ({namespace}/{name}; {}/{}, Kind={}): {complaint}",
                kind.group, kind.version, kind.kind
            ))
        }
    }
}

/// Whether a configuration would be refused for its size, were it not for its types. That says more than a 500 does.
fn is_too_large(subject: &Subject, config: &Value) -> bool {
    Form::of(&subject.kind).check(&mut config.clone(), &[], FieldValidation::Ignore)
        == Err(CheckError::TooLarge)
}
