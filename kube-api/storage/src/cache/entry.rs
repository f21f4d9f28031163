//! Objects in the cache.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::dated::Dated;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object;
use kube_api_schema::pieces::Item;
use kube_store::{Packed, Packer, Revision};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::selectable::Selectable;
use crate::encode::Lengths;

/// One version of one object.
#[derive(Debug)]
pub struct Entry {
    pub key: Bytes,
    form: Form,
    index: Selectable,
    /// The same in other versions, as far as somebody asked for them.
    others: Mutex<Vec<(String, Arc<Self>)>>,
    pub(crate) lengths: Lengths,
}

#[derive(Debug)]
enum Form {
    Whole(Dated),
    /// With its revision, and how many bytes a client reads.
    Packed(Packed, Revision, usize),
}

impl Entry {
    pub fn new(kind: &Kind, key: Bytes, mut stored: Bytes, revision: Revision) -> Result<Self> {
        // What only a converter can read comes as it is wanted.
        if kind.converts() && kind.strategy.converter().is_none() {
            stored = rewritten(kind, &stored, revision)?;
        }
        let index = Selectable::read(kind, &stored)
            .map_err(|error| Error::internal(format!("stored object: {error}")))?;
        Ok(Self::of(key, Dated::new(stored, revision), index))
    }

    fn of(key: Bytes, object: Dated, index: Selectable) -> Self {
        Self::in_form(key, Form::Whole(object), index)
    }

    fn in_form(key: Bytes, form: Form, index: Selectable) -> Self {
        Self { key, form, index, others: Mutex::default(), lengths: Lengths::default() }
    }

    /// The same in less room, if it is like another.
    pub(super) fn packed(&self, packer: &mut Packer) -> Option<Self> {
        let Form::Whole(object) = &self.form else { return None };
        let form = Form::Packed(packer.pack(&self.key, &object.stored)?, object.revision, object.length());
        Some(Self::in_form(self.key.clone(), form, self.index.clone()))
    }

    /// The object. One that is packed is unpacked for each caller.
    pub fn object(&self) -> Dated {
        match &self.form {
            Form::Whole(object) => object.clone(),
            Form::Packed(packed, revision, _) => Dated::new(packed.unpack(), *revision),
        }
    }

    /// The object as `kind` serves it, which may be another version than the stored one. It is rewritten once, whoever asks.
    pub fn served(self: &Arc<Self>, kind: &Kind) -> Result<Arc<Self>> {
        if kind.is_cached() {
            return Ok(Arc::clone(self));
        }
        let version = kind.api_version();
        let mut others = self.others.lock();
        if let Some((_, known)) = others.iter().find(|(known, _)| *known == version) {
            return Ok(Arc::clone(known));
        }
        let object = Dated::new(rewritten(kind, &self.object().stored, self.revision())?, self.revision());
        let other = Arc::new(Self::of(self.key.clone(), object, self.index.clone()));
        others.push((version, Arc::clone(&other)));
        Ok(other)
    }

    /// The same object as it is deleted at a later revision.
    pub(super) fn redated(&self, revision: Revision) -> Self {
        Self::of(self.key.clone(), Dated::new(self.object().stored, revision), self.index.clone())
    }

    pub fn revision(&self) -> Revision {
        match &self.form {
            Form::Whole(Dated { revision, .. }) | Form::Packed(_, revision, _) => *revision,
        }
    }

    /// A copy of the bytes that a client reads.
    pub fn bytes(&self) -> Bytes {
        self.object().bytes()
    }

    /// How many they are.
    pub fn length(&self) -> usize {
        match &self.form {
            Form::Whole(object) => object.length(),
            Form::Packed(.., length) => *length,
        }
    }

    /// The object's labels, which nobody has to decode.
    pub fn labels(&self) -> Map<String, Value> {
        self.index.labels().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }

    /// The value of a label.
    pub(super) fn label(&self, key: &str) -> Option<&str> {
        self.index.labels().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    /// What a selector finds in a field.
    pub(super) fn field(&self, kind: &Kind, name: &str) -> &str {
        self.index.field(kind, name)
    }

    /// About what this takes in memory while it is whole.
    pub fn size(&self) -> usize {
        self.length() + 300
    }
}

fn rewritten(kind: &Kind, stored: &[u8], revision: Revision) -> Result<Bytes> {
    let mut value = object::decode(stored, revision)?;
    kind.from_storage(&mut value);
    object::encode(&value)
}
