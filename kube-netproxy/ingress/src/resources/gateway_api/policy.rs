//! The spec of a BackendTLSPolicy.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{GatewayObjectReference, ParentReference};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct BackendTlsPolicySpec {
    pub(crate) target_refs: Vec<ParentReference>,
    pub(crate) validation: BackendTlsValidation,
    pub(crate) options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct BackendTlsValidation {
    pub(crate) hostname: String,
    pub(crate) ca_certificate_refs: Vec<GatewayObjectReference>,
    #[serde(rename = "wellKnownCACertificates")]
    pub(crate) well_known_ca_certificates: Option<String>,
    pub(crate) subject_alt_names: Vec<SubjectAltName>,
}

/// A name that a backend's certificate may have. Exactly one field is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
pub(crate) struct SubjectAltName {
    pub(crate) hostname: Option<String>,
    pub(crate) uri: Option<String>,
}
