//! Renders responses as objects, Tables or PartialObjectMetadata, as the client requested.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_http::body::Body;
use kube_api_http::config::Config;
use kube_api_http::format::ResponseFormat;
use kube_api_http::request::{NegotiatedEncoding, ObjectRepresentation};
use kube_api_kinds::kinds::Kind;
use kube_api_kinds::table::{
    EffectiveDefaultClass, IncludeObject, Printer, partial_list, partial_object, row, table,
};
use kube_api_schema::nesting;
use kube_api_storage::cache::SharedWatchEvent;
use kube_api_storage::encode;
use kube_api_storage::encode::{ListEnvelope, ProtobufWatchEncoder, WatchFrameCache};
use kube_shared_base::Clock;
use kube_store::Revision;
use serde_json::{Value, json};

use super::ListPage;

/// Whether the items of a list have `kind` and `apiVersion`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ItemTypeMeta {
    Included,
    Omitted,
}

impl ItemTypeMeta {
    fn apply(self, mut item: Value) -> Value {
        if let (Self::Omitted, Some(fields)) = (self, item.as_object_mut()) {
            fields.retain(|name, _| !matches!(name.as_str(), "kind" | "apiVersion"));
        }
        item
    }
}

/// Converts objects to the negotiated representation.
#[derive(Debug)]
pub(crate) struct ResponseRenderer {
    form: ObjectRepresentation,
    format: ResponseFormat,
    /// Whether Tables and PartialObjectMetadata use `meta.k8s.io/v1beta1`.
    beta: bool,
    clock: Clock,
    include: IncludeObject,
    /// Whether this watch has already sent the Table's column definitions.
    has_sent_columns: bool,
    /// Created for the first event that a protobuf watch encodes itself.
    protobuf: Option<Box<ProtobufWatchEncoder>>,
}

impl ResponseRenderer {
    pub(crate) fn new(accept: &NegotiatedEncoding, include: IncludeObject, config: &Config) -> Self {
        Self {
            form: accept.form,
            format: accept.format,
            beta: accept.beta,
            clock: config.clock,
            include,
            has_sent_columns: false,
            protobuf: None,
        }
    }

    /// Returns the wire format of lists and watch events. A single object is converted from JSON later, with
    /// the whole response.
    pub(crate) fn format(&self) -> ResponseFormat {
        self.format
    }

    /// Whether the client wants full objects, so that the stored bytes can be sent unchanged.
    pub(crate) fn is_plain(&self) -> bool {
        self.form == ObjectRepresentation::Object
    }

    /// Renders one object.
    pub(crate) fn render_object(&mut self, kind: &Kind, object: Value) -> Value {
        let rendered = match self.form {
            ObjectRepresentation::Object => object,
            ObjectRepresentation::Metadata => partial_object(&object),
            ObjectRepresentation::Table => {
                let version = object["metadata"].get("resourceVersion");
                let metadata =
                    version.map_or_else(|| json!({}), |version| json!({"resourceVersion": version}));
                self.table(kind, &[object], metadata)
            }
        };
        self.with_meta_version(rendered)
    }

    /// Renders the Scale of an object of this kind.
    pub(crate) fn render_scale(&mut self, kind: &Kind, scale: Value) -> Value {
        if self.form != ObjectRepresentation::Table {
            return self.render_object(kind, scale);
        }
        self.render_object(&Kind { printer: Printer::for_scale(kind), ..kind.clone() }, scale)
    }

    /// Renders a short list of objects that are not stored, such as ComponentStatuses.
    pub(crate) fn render_objects(&mut self, kind: &Kind, objects: &[Value]) -> Value {
        let metadata = json!({});
        let rendered = match self.form {
            ObjectRepresentation::Object => {
                let name = format!("{}List", kind.kind);
                let version = kind.api_version();
                let items = Value::from_iter(
                    objects.iter().map(|object| Self::item_type_meta(kind).apply(object.clone())),
                );
                json!({"kind": name, "apiVersion": version, "metadata": metadata, "items": items})
            }
            ObjectRepresentation::Metadata => partial_list(objects, metadata),
            ObjectRepresentation::Table => self.table(kind, objects, metadata),
        };
        self.with_meta_version(rendered)
    }

    /// Renders a list page, encoding it while the client reads it.
    pub(crate) async fn render_page(&mut self, kind: &Arc<Kind>, page: &ListPage) -> Body {
        let type_meta = Self::item_type_meta(kind);
        if self.is_plain() && self.format == ResponseFormat::Json {
            return page.body(kind, type_meta);
        }
        let form = self.form;
        let include = self.include;
        let now = self.clock.now();
        let heading = self.list_header(kind, page);
        let objects = page.entries.iter().filter_map(|entry| nesting::parse(&entry.bytes()).ok());
        let default_class = EffectiveDefaultClass::among(kind, objects);
        let kind = Arc::clone(kind);
        let beta = self.beta;
        let render = move |object: Value| {
            let mut rendered = match form {
                ObjectRepresentation::Object => type_meta.apply(object),
                ObjectRepresentation::Metadata => partial_object(&object),
                ObjectRepresentation::Table => row(&kind, &object, include, now),
            };
            default_class.iter().for_each(|class| class.unmark_other(&mut rendered));
            if beta {
                convert_to_v1beta1(&mut rendered);
            }
            rendered
        };
        encode::encode_list(self.format, heading, page.entries.clone(), render).await
    }

    /// Upstream lists built-in kinds from Go types, whose items have an empty `TypeMeta`. Custom resources keep theirs.
    fn item_type_meta(kind: &Kind) -> ItemTypeMeta {
        if kind.schema.is_builtin() { ItemTypeMeta::Omitted } else { ItemTypeMeta::Included }
    }

    fn list_header(&mut self, kind: &Kind, page: &ListPage) -> ListEnvelope {
        let metadata = page.metadata();
        let (fields, items) = match self.form {
            ObjectRepresentation::Object => (page.fields(kind), "items"),
            ObjectRepresentation::Metadata => {
                let kind = "PartialObjectMetadataList";
                let version = "meta.k8s.io/v1";
                (json!({"kind": kind, "apiVersion": version, "metadata": metadata}), "items")
            }
            ObjectRepresentation::Table => {
                let mut fields = self.table(kind, &[], metadata);
                if let Some(fields) = fields.as_object_mut() {
                    fields.remove("rows");
                }
                (fields, "rows")
            }
        };
        ListEnvelope { form: self.form, fields: self.with_meta_version(fields), items_field: items }
    }

    /// Encodes a change as a watch event. The encoding of a live event is shared with concurrent watchers
    /// through the `live` cache.
    pub(crate) fn encode_event(
        &mut self,
        kind: &Kind,
        event: &SharedWatchEvent,
        live: Option<&WatchFrameCache>,
    ) -> Option<Bytes> {
        let change = event.kind;
        let entry = &event.entry;
        if self.is_plain() && self.format == ResponseFormat::Json {
            return Some(event.json_line());
        }
        let form = (self.form, self.format);
        let live = live.filter(|_| !self.beta);
        let mut encode = || {
            if form.1 == ResponseFormat::Protobuf {
                let encoder = self.protobuf_encoder(kind)?;
                return if live.is_some() {
                    encoder.encode_live(event)
                } else {
                    encoder.encode_initial(event)
                };
            }
            let value = nesting::parse(&entry.bytes()).ok()?;
            form.1.encode_watch_event(change.name(), &self.render_object(kind, value))
        };
        match live {
            // Encoded Table events are not shared between watchers, because the first Table of a watch
            // includes the column definitions.
            Some(frames) if form.0 != ObjectRepresentation::Table => frames.get(entry, change, form, encode),
            _ => encode(),
        }
    }

    fn protobuf_encoder(&mut self, kind: &Kind) -> Option<&mut ProtobufWatchEncoder> {
        if self.protobuf.is_none() {
            self.protobuf = ProtobufWatchEncoder::new(kind, self.form).map(Box::new);
        }
        self.protobuf.as_deref_mut()
    }

    /// Builds a bookmark: an empty object with only a resourceVersion.
    pub(crate) fn bookmark(&self, kind: &Kind, revision: Revision, initial_end: bool) -> Value {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if initial_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let (name, version) = match self.form {
            ObjectRepresentation::Object => (kind.kind.to_string(), kind.api_version()),
            ObjectRepresentation::Metadata => {
                ("PartialObjectMetadata".to_owned(), "meta.k8s.io/v1".to_owned())
            }
            ObjectRepresentation::Table => {
                return self.with_meta_version(json!({
                    "kind": "Table", "apiVersion": "meta.k8s.io/v1", "columnDefinitions": null, "rows": [{
                        "cells": [],
                        "object": {"kind": kind.kind, "apiVersion": kind.api_version(), "metadata": metadata},
                    }], "metadata": {"resourceVersion": revision.to_string()},
                }));
            }
        };
        self.with_meta_version(json!({"kind": name, "apiVersion": version, "metadata": metadata}))
    }

    fn with_meta_version(&self, mut rendered: Value) -> Value {
        if self.beta {
            convert_to_v1beta1(&mut rendered);
        }
        rendered
    }

    fn table(&mut self, kind: &Kind, objects: &[Value], metadata: Value) -> Value {
        let headings = !std::mem::replace(&mut self.has_sent_columns, true);
        table(kind, objects, metadata, self.include, self.clock.now(), headings)
    }
}

/// Converts a Table or PartialObjectMetadata to `v1beta1`, which differs only in `apiVersion`.
fn convert_to_v1beta1(rendered: &mut Value) {
    match rendered {
        Value::Array(items) => items.iter_mut().for_each(convert_to_v1beta1),
        Value::Object(fields)
            if fields.get("apiVersion").is_none_or(|version| version == "meta.k8s.io/v1") =>
        {
            for (key, value) in fields {
                match key.as_str() {
                    "apiVersion" => *value = "meta.k8s.io/v1beta1".into(),
                    "rows" | "items" | "object" => convert_to_v1beta1(value),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}
