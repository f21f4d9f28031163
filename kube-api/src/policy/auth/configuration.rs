//! Parses configuration files of the API groups `apiserver.config.k8s.io` and `apiserver.k8s.io`.

use std::fmt::Display;

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_values::yaml::Document;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::format_error_list;

const VERSIONS: &[&str] =
    &["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
const EGRESS_VERSIONS: &[&str] = &["apiserver.k8s.io/v1beta1", "apiserver.k8s.io/v1alpha1"];

/// An error in a configuration file of the API server, or in the text of a setting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// The file has the wrong kind or version, or does not match its kind's schema.
    #[error("{0}")]
    Shape(String),
    /// A setting, such as an authorization mode or a log format, has an unknown value.
    #[error("{0}")]
    UnknownName(String),
    /// Some fields failed validation.
    #[error("invalid configuration: {}", format_error_list(.0))]
    Fields(Vec<FieldError>),
    /// A client for the configured connection could not be created.
    #[error("{0}")]
    Connection(String),
}

/// Parses a configuration file of the given kind. Unknown fields are rejected, so that mistakes are not
/// silently ignored.
pub(crate) fn parse_config<T: DeserializeOwned>(yaml: &str, kind: &str) -> Result<T, ConfigurationError> {
    let document =
        Document::parse(yaml).and_then(Document::strict).map_err(|error| shape_error(kind, &error))?;

    // Check the kind first, so that a file of another kind is not reported as having unknown fields.
    let value: Value = document.decode().map_err(|error| shape_error(kind, &error))?;
    let found_kind = text(&value, "/kind");
    let version = text(&value, "/apiVersion");
    let versions = if kind == "EgressSelectorConfiguration" { EGRESS_VERSIONS } else { VERSIONS };
    if found_kind != kind || !versions.contains(&version) {
        let detail = format!("no kind {found_kind:?} is registered for version {version:?}");
        return Err(shape_error(kind, &detail));
    }

    document.without(&["kind", "apiVersion"]).decode().map_err(|error| shape_error(kind, &error))
}

fn shape_error(kind: &str, detail: &dyn Display) -> ConfigurationError {
    ConfigurationError::Shape(format!("{kind}: {detail}"))
}
