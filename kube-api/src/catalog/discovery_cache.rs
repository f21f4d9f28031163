//! A cache for the aggregated discovery documents, which are large and often requested.

use std::sync::OnceLock;

use kube_api_http::format::ResponseFormat;
use kube_api_kinds::kinds::Kinds;
use serde_json::Value;
use sha2::{Digest, Sha512};

use crate::catalog::aggregated::AggregatedApis;
use crate::catalog::discovery;
use crate::catalog::openapi::Document;

/// The encoded aggregated discovery documents of `/apis` and `/api` in each format, built on first use.
#[derive(Debug, Default)]
pub(crate) struct DiscoveryCache {
    core_group: DocumentPerFormat,
    named_groups: DocumentPerFormat,
}

/// One document for each format, in the order of [`ResponseFormat::ALL`].
type DocumentPerFormat = [OnceLock<Document>; ResponseFormat::ALL.len()];

impl DiscoveryCache {
    /// Returns the aggregated discovery document for `/api` if `core` is set, otherwise for `/apis`.
    pub(crate) fn aggregated(
        &self,
        kinds: &Kinds,
        apis: &AggregatedApis,
        core: bool,
        format: ResponseFormat,
    ) -> &Document {
        let slots = if core { &self.core_group } else { &self.named_groups };
        let at = ResponseFormat::ALL.iter().position(|candidate| *candidate == format).unwrap_or_default();
        slots[at].get_or_init(|| Document::encode(&discovery::aggregated(kinds, apis, core), format))
    }
}

impl Document {
    pub(crate) fn encode(value: &Value, format: ResponseFormat) -> Self {
        let bytes = format.encode(value).unwrap_or_else(|| value.to_string().into());
        Self { hash: hex::encode_upper(Sha512::digest(&bytes)), bytes }
    }
}
