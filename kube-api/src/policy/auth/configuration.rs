//! Parses configuration files of the API groups `apiserver.config.k8s.io` and `apiserver.k8s.io`.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_values::yaml::Document;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// An error in a configuration file of the API server, or in the text of a setting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// The file has the wrong kind or version, or does not match its kind's schema.
    #[error("{0}")]
    Shape(String),
    /// A setting, such as an authorization mode or a log format, is none of the names that it may be.
    #[error("{0}")]
    UnknownName(String),
    /// Some fields failed validation.
    #[error("invalid configuration: {}", listed(.0))]
    Fields(Vec<FieldError>),
    /// A client for the configured connection could not be created.
    #[error("{0}")]
    Connection(String),
}

fn listed(errors: &[FieldError]) -> String {
    match errors {
        [error] => error.to_string(),
        errors => {
            let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
            format!("[{}]", errors.join(", "))
        }
    }
}

const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
const EGRESS_VERSIONS: [&str; 2] = ["apiserver.k8s.io/v1beta1", "apiserver.k8s.io/v1alpha1"];

/// Parses a configuration file of the given kind. Unknown fields are rejected, so that mistakes are not
/// silently ignored.
pub(crate) fn parse_config<T: DeserializeOwned>(yaml: &str, kind: &str) -> Result<T, ConfigurationError> {
    let shape = |error: &dyn std::fmt::Display| ConfigurationError::Shape(format!("{kind}: {error}"));
    let document = Document::parse(yaml).and_then(Document::strict).map_err(|error| shape(&error))?;
    let value: Value = document.decode().map_err(|error| shape(&error))?;
    let found = text(&value, "/kind");
    let version = text(&value, "/apiVersion");
    let versions = if kind == "EgressSelectorConfiguration" { &EGRESS_VERSIONS[..] } else { &VERSIONS[..] };
    if found != kind || !versions.contains(&version) {
        return Err(shape(&format!("no kind {found:?} is registered for version {version:?}")));
    }
    document.without(&["kind", "apiVersion"]).decode().map_err(|error| shape(&error))
}

/// Returns the `Ok` value, or pushes the error onto `errors`.
pub(super) fn ok_or_collect<T>(result: Result<T, FieldError>, errors: &mut Vec<FieldError>) -> Option<T> {
    result.map_err(|error| errors.push(error)).ok()
}
