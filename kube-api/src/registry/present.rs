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
use kube_api_storage::encode::{self, ListEnvelope, ProtobufWatchEncoder, WatchFrameCache};
use kube_shared_base::Clock;
use kube_store::Revision;
use serde_json::{Value, json};

use super::ListPage;

/// The `apiVersion` of Tables and PartialObjectMetadata.
const META_V1: &str = "meta.k8s.io/v1";
const META_V1BETA1: &str = "meta.k8s.io/v1beta1";

/// Whether the items of a list have `kind` and `apiVersion`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ItemTypeMeta {
    Included,
    Omitted,
}

impl ItemTypeMeta {
    /// Upstream lists built-in kinds from Go types, whose items have an empty `TypeMeta`. Custom resources keep theirs.
    fn for_kind(kind: &Kind) -> Self {
        if kind.schema.is_builtin() { Self::Omitted } else { Self::Included }
    }

    fn apply(self, mut item: Value) -> Value {
        if self == Self::Omitted
            && let Value::Object(fields) = &mut item
        {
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
    /// The part of each object that a Table's row includes.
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

    /// Whether the client wants full objects as JSON, so that the stored bytes can be sent unchanged.
    fn is_plain_json(&self) -> bool {
        self.form == ObjectRepresentation::Object && self.format == ResponseFormat::Json
    }

    /// Renders one object.
    pub(crate) fn render_object(&mut self, kind: &Kind, object: Value) -> Value {
        let rendered = match self.form {
            ObjectRepresentation::Object => object,
            ObjectRepresentation::Metadata => partial_object(&object),
            ObjectRepresentation::Table => {
                let metadata = match object["metadata"].get("resourceVersion") {
                    Some(version) => json!({"resourceVersion": version}),
                    None => json!({}),
                };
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
        let kind_with_scale_columns = Kind { printer: Printer::for_scale(kind), ..kind.clone() };
        self.render_object(&kind_with_scale_columns, scale)
    }

    /// Renders a short list of objects that are not stored, such as ComponentStatuses.
    pub(crate) fn render_objects(&mut self, kind: &Kind, objects: &[Value]) -> Value {
        let metadata = json!({});
        let rendered = match self.form {
            ObjectRepresentation::Object => {
                let type_meta = ItemTypeMeta::for_kind(kind);
                let items: Value = objects.iter().map(|object| type_meta.apply(object.clone())).collect();
                json!({
                    "kind": format!("{}List", kind.kind),
                    "apiVersion": kind.api_version(),
                    "metadata": metadata,
                    "items": items,
                })
            }
            ObjectRepresentation::Metadata => partial_list(objects, metadata),
            ObjectRepresentation::Table => self.table(kind, objects, metadata),
        };
        self.with_meta_version(rendered)
    }

    /// Renders a list page, encoding it while the client reads it.
    pub(crate) async fn render_page(&mut self, kind: &Arc<Kind>, page: &ListPage) -> Body {
        let type_meta = ItemTypeMeta::for_kind(kind);
        if self.is_plain_json() {
            return page.body(kind, type_meta);
        }

        let now = self.clock.now();
        let envelope = self.list_envelope(kind, page);

        // The iterator is lazy, so only a list of StorageClasses is decoded here.
        let objects = page.entries.iter().filter_map(|entry| nesting::parse(&entry.bytes()).ok());
        let default_class = EffectiveDefaultClass::among(kind, objects);

        // The items are rendered after this function has returned, so the closure owns all that it needs.
        let Self { form, format, beta, include, .. } = *self;
        let kind = Arc::clone(kind);
        encode::encode_list(format, envelope, page.entries.clone(), move |object| {
            let mut item = match form {
                ObjectRepresentation::Object => type_meta.apply(object),
                ObjectRepresentation::Metadata => partial_object(&object),
                ObjectRepresentation::Table => row(&kind, &object, include, now),
            };
            if let Some(class) = &default_class {
                class.unmark_other(&mut item);
            }
            if beta {
                convert_to_v1beta1(&mut item);
            }
            item
        })
        .await
    }

    /// Returns the fields of a list response that surround its items.
    fn list_envelope(&mut self, kind: &Kind, page: &ListPage) -> ListEnvelope {
        let fields = match self.form {
            ObjectRepresentation::Object => page.fields(kind),
            ObjectRepresentation::Metadata => {
                json!({"kind": "PartialObjectMetadataList", "apiVersion": META_V1, "metadata": page.metadata()})
            }
            ObjectRepresentation::Table => {
                let mut table = self.table(kind, &[], page.metadata());
                if let Value::Object(fields) = &mut table {
                    fields.remove("rows");
                }
                table
            }
        };
        let items_field = if self.form == ObjectRepresentation::Table { "rows" } else { "items" };
        ListEnvelope { form: self.form, fields: self.with_meta_version(fields), items_field }
    }

    /// Encodes a change as a watch event. For a live event, `frames` shares the encoding with concurrent watchers.
    /// Returns `None` if the object cannot be encoded.
    pub(crate) fn encode_event(
        &mut self,
        kind: &Kind,
        event: &SharedWatchEvent,
        frames: Option<&WatchFrameCache>,
    ) -> Option<Bytes> {
        if self.is_plain_json() {
            return Some(event.json_line());
        }

        // The cache's key does not tell `v1beta1` from `v1`.
        let frames = if self.beta { None } else { frames };
        let is_live = frames.is_some();

        // Encoded Table events are not shared between watchers, because the first Table of a watch includes the
        // column definitions.
        if let Some(frames) = frames
            && self.form != ObjectRepresentation::Table
        {
            return frames.get(&event.entry, event.kind, self.form, self.format, || {
                self.encode_uncached(kind, event, is_live)
            });
        }
        self.encode_uncached(kind, event, is_live)
    }

    fn encode_uncached(&mut self, kind: &Kind, event: &SharedWatchEvent, is_live: bool) -> Option<Bytes> {
        if self.format == ResponseFormat::Protobuf {
            let encoder = self.protobuf_encoder(kind)?;
            return if is_live { encoder.encode_live(event) } else { encoder.encode_initial(event) };
        }

        let object = match nesting::parse(&event.entry.bytes()) {
            Ok(object) => object,
            Err(error) => {
                tracing::debug!(key = ?event.entry.key, %error, "skipping a watch event that cannot be decoded");
                return None;
            }
        };
        let rendered = self.render_object(kind, object);
        self.format.encode_watch_event(event.kind.name(), &rendered)
    }

    fn protobuf_encoder(&mut self, kind: &Kind) -> Option<&mut ProtobufWatchEncoder> {
        if self.protobuf.is_none() {
            self.protobuf = ProtobufWatchEncoder::new(kind, self.form).map(Box::new);
        }
        self.protobuf.as_deref_mut()
    }

    /// Builds a bookmark: an empty object with only a resourceVersion.
    pub(crate) fn bookmark(&self, kind: &Kind, revision: Revision) -> Value {
        self.bookmark_with_metadata(kind, revision, json!({"resourceVersion": revision.to_string()}))
    }

    /// Builds the bookmark that tells a client that it has received all initial events.
    pub(crate) fn initial_events_end(&self, kind: &Kind, revision: Revision) -> Value {
        let metadata = json!({
            "resourceVersion": revision.to_string(),
            "annotations": {"k8s.io/initial-events-end": "true"},
        });
        self.bookmark_with_metadata(kind, revision, metadata)
    }

    fn bookmark_with_metadata(&self, kind: &Kind, revision: Revision, metadata: Value) -> Value {
        let bookmark = match self.form {
            ObjectRepresentation::Object => {
                json!({"kind": kind.kind, "apiVersion": kind.api_version(), "metadata": metadata})
            }
            ObjectRepresentation::Metadata => {
                json!({"kind": "PartialObjectMetadata", "apiVersion": META_V1, "metadata": metadata})
            }
            ObjectRepresentation::Table => json!({
                "kind": "Table",
                "apiVersion": META_V1,
                "columnDefinitions": null,
                "rows": [{
                    "cells": [],
                    "object": {"kind": kind.kind, "apiVersion": kind.api_version(), "metadata": metadata},
                }],
                "metadata": {"resourceVersion": revision.to_string()},
            }),
        };
        self.with_meta_version(bookmark)
    }

    /// Converts a rendered value to the version of `meta.k8s.io` that the client asked for.
    fn with_meta_version(&self, mut rendered: Value) -> Value {
        if self.beta {
            convert_to_v1beta1(&mut rendered);
        }
        rendered
    }

    fn table(&mut self, kind: &Kind, objects: &[Value], metadata: Value) -> Value {
        let with_columns = !self.has_sent_columns;
        self.has_sent_columns = true;
        table(kind, objects, metadata, self.include, self.clock.now(), with_columns)
    }
}

/// Converts a Table or PartialObjectMetadata to `v1beta1`, which differs only in `apiVersion`.
fn convert_to_v1beta1(rendered: &mut Value) {
    match rendered {
        Value::Array(items) => {
            for item in items {
                convert_to_v1beta1(item);
            }
        }
        // A row has no `apiVersion`. A full object inside a row has another one, and stays as it is.
        Value::Object(fields) if fields.get("apiVersion").is_none_or(|version| version == META_V1) => {
            for (key, value) in fields {
                match key.as_str() {
                    "apiVersion" => *value = META_V1BETA1.into(),
                    "rows" | "items" | "object" => convert_to_v1beta1(value),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}
