//! Answers in the shape that the client asked for.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_clock::Clock;
use kube_api_kinds::kinds::Kind;
use kube_api_kinds::table::{IncludeObject, partial_list, partial_object, row, table};
use kube_api_schema::nesting;
use kube_api_storage::body::Body;
use kube_api_storage::cache::Told;
use kube_api_storage::encode;
use kube_api_storage::encode::{Format, Frames, Heading};
use kube_api_storage::request::{Accept, Form};
use kube_store::Revision;
use serde_json::{Value, json};

use crate::registry::Page;

/// Turns objects into what a client wants to see.
#[derive(Debug)]
pub(crate) struct Presenter {
    form: Form,
    format: Format,
    /// Whether tables and metadata are `v1beta1`.
    beta: bool,
    clock: Clock,
    include: IncludeObject,
    /// Whether a table with columns was already sent on this watch.
    described: bool,
}

impl Presenter {
    pub(crate) fn new(accept: &Accept, include: IncludeObject, clock: Clock) -> Self {
        Self { form: accept.form, format: accept.format, beta: accept.beta, clock, include, described: false }
    }

    /// What pages and watches are written in. Single objects are JSON until the whole answer is rewritten.
    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Whether stored bytes are the answer.
    pub(crate) fn is_plain(&self) -> bool {
        self.form == Form::Object
    }

    /// One object.
    pub(crate) fn single(&mut self, kind: &Kind, object: Value) -> Value {
        let shaped = match self.form {
            Form::Object => object,
            Form::Metadata => partial_object(&object),
            Form::Table => {
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                self.table(kind, &[object], metadata)
            }
        };
        self.versioned(shaped)
    }

    /// A few objects that nobody stores.
    pub(crate) fn several(&mut self, kind: &Kind, objects: &[Value]) -> Value {
        let metadata = json!({});
        let shaped = match self.form {
            Form::Object => {
                let (name, version) = (format!("{}List", kind.kind), kind.api_version());
                json!({"kind": name, "apiVersion": version, "metadata": metadata, "items": objects})
            }
            Form::Metadata => partial_list(objects, metadata),
            Form::Table => self.table(kind, objects, metadata),
        };
        self.versioned(shaped)
    }

    /// A page, put together while it is read.
    pub(crate) async fn page(&mut self, kind: &Arc<Kind>, page: &Page) -> Body {
        if self.is_plain() && self.format == Format::Json {
            return page.body(kind);
        }
        let (form, include, now) = (self.form, self.include, self.clock.now());
        let heading = self.heading(kind, page);
        let (kind, beta) = (Arc::clone(kind), self.beta);
        let shape = move |object: Value| {
            let mut shaped = match form {
                Form::Object => object,
                Form::Metadata => partial_object(&object),
                Form::Table => row(&kind, &object, include, now),
            };
            if beta {
                as_beta(&mut shaped);
            }
            shaped
        };
        encode::list(self.format, heading, page.entries.clone(), shape).await
    }

    fn heading(&mut self, kind: &Kind, page: &Page) -> Heading {
        let metadata = page.metadata();
        let (fields, items) = match self.form {
            Form::Object => (page.fields(kind), "items"),
            Form::Metadata => {
                let (kind, version) = ("PartialObjectMetadataList", "meta.k8s.io/v1");
                (json!({"kind": kind, "apiVersion": version, "metadata": metadata}), "items")
            }
            Form::Table => {
                let mut fields = self.table(kind, &[], metadata);
                if let Some(fields) = fields.as_object_mut() {
                    fields.remove("rows");
                }
                (fields, "rows")
            }
        };
        Heading { form: self.form, fields: self.versioned(fields), items }
    }

    /// A change as an event of a watch. Those that are `live` reach everybody who watches at the same time.
    pub(crate) fn change(&mut self, kind: &Kind, told: &Told, live: Option<&Frames>) -> Option<Bytes> {
        let (change, entry) = (told.kind, &told.entry);
        if self.is_plain() && self.format == Format::Json {
            return Some(told.line());
        }
        let (form, live) = ((self.form, self.format), live.filter(|_| !self.beta));
        let mut encode = || {
            let value = nesting::parse(&entry.bytes()).ok()?;
            form.1.event(change.name(), &self.single(kind, value))
        };
        match live {
            // The first table of a watch describes its columns.
            Some(frames) if form.0 != Form::Table => frames.get(entry, change, form, encode),
            _ => encode(),
        }
    }

    /// An empty object with only a version.
    pub(crate) fn bookmark(&self, kind: &Kind, revision: Revision, initial_end: bool) -> Value {
        let mut metadata = json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
        if initial_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let (name, version) = match self.form {
            Form::Object => (kind.kind.to_string(), kind.api_version()),
            Form::Metadata => ("PartialObjectMetadata".to_owned(), "meta.k8s.io/v1".to_owned()),
            Form::Table => {
                return self.versioned(json!({
                    "kind": "Table", "apiVersion": "meta.k8s.io/v1", "columnDefinitions": null, "rows": [{
                        "cells": [],
                        "object": {"kind": kind.kind, "apiVersion": kind.api_version(), "metadata": metadata},
                    }], "metadata": {"resourceVersion": revision.to_string()},
                }));
            }
        };
        self.versioned(json!({"kind": name, "apiVersion": version, "metadata": metadata}))
    }

    fn versioned(&self, mut shaped: Value) -> Value {
        if self.beta {
            as_beta(&mut shaped);
        }
        shaped
    }

    fn table(&mut self, kind: &Kind, objects: &[Value], metadata: Value) -> Value {
        let headings = !std::mem::replace(&mut self.described, true);
        table(kind, objects, metadata, self.include, self.clock.now(), headings)
    }
}

/// Tables, their rows and metadata differ between the versions in nothing but `apiVersion`.
fn as_beta(shaped: &mut Value) {
    match shaped {
        Value::Array(items) => items.iter_mut().for_each(as_beta),
        Value::Object(fields)
            if fields.get("apiVersion").is_none_or(|version| version == "meta.k8s.io/v1") =>
        {
            for (key, value) in fields {
                match key.as_str() {
                    "apiVersion" => *value = "meta.k8s.io/v1beta1".into(),
                    "rows" | "items" | "object" => as_beta(value),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}
