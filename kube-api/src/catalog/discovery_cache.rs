//! A cache for the aggregated discovery documents, which are large and often requested.

use std::sync::OnceLock;

use kube_api_http::format::ResponseFormat;
use kube_api_kinds::kinds::Kinds;
use serde_json::Value;
use sha2::{Digest, Sha512};

use crate::catalog::aggregated::AggregatedApis;
use crate::catalog::discovery::{self, DiscoveryRoot};
use crate::catalog::openapi::Document;

/// The encoded aggregated discovery documents of `/apis` and `/api` in each format, built on first use.
#[derive(Debug, Default)]
pub(crate) struct DiscoveryCache {
    core_group: DocumentPerFormat,
    named_groups: DocumentPerFormat,
}

impl DiscoveryCache {
    /// Returns the aggregated discovery document at `root`.
    pub(crate) fn aggregated(
        &self,
        kinds: &Kinds,
        apis: &AggregatedApis,
        root: DiscoveryRoot,
        format: ResponseFormat,
    ) -> &Document {
        let documents = match root {
            DiscoveryRoot::CoreGroup => &self.core_group,
            DiscoveryRoot::NamedGroups => &self.named_groups,
        };
        documents
            .get(format)
            .get_or_init(|| Document::encode(&discovery::aggregated(kinds, apis, root), format))
    }
}

/// One document in each response format.
#[derive(Debug, Default)]
struct DocumentPerFormat {
    json: OnceLock<Document>,
    yaml: OnceLock<Document>,
    protobuf: OnceLock<Document>,
    cbor: OnceLock<Document>,
}

impl DocumentPerFormat {
    fn get(&self, format: ResponseFormat) -> &OnceLock<Document> {
        match format {
            ResponseFormat::Json => &self.json,
            ResponseFormat::Yaml => &self.yaml,
            ResponseFormat::Protobuf => &self.protobuf,
            ResponseFormat::Cbor => &self.cbor,
        }
    }
}

impl Document {
    /// Encodes a discovery document, as JSON if `format` has no other encoding for it, and hashes it for its ETag.
    pub(crate) fn encode(value: &Value, format: ResponseFormat) -> Self {
        let bytes = format.encode(value).unwrap_or_else(|| value.to_string().into());
        Self { hash: hex::encode_upper(Sha512::digest(&bytes)), bytes }
    }
}
