//! Files of the group `apiserver.config.k8s.io`.

use kube_api_compat::yaml::Document;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigurationError {
    /// It is of another kind or version, or not in the shape of its kind.
    #[error("{0}")]
    Shape(String),
    /// Some of its fields make no sense.
    #[error("invalid configuration: {}", listed(.0))]
    Fields(Vec<FieldError>),
    /// The connection that it describes cannot be made.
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

/// Reads a file of a kind; fields that the kind does not have are refused, since they would be overlooked otherwise.
pub(super) fn read<T: DeserializeOwned>(yaml: &str, kind: &str) -> Result<T, ConfigurationError> {
    let shape = |error: &dyn std::fmt::Display| ConfigurationError::Shape(format!("{kind}: {error}"));
    let document = Document::parse(yaml).and_then(Document::strict).map_err(|error| shape(&error))?;
    let value: Value = document.decode().map_err(|error| shape(&error))?;
    let (found, version) = (text(&value, "/kind"), text(&value, "/apiVersion"));
    if found != kind || !VERSIONS.contains(&version) {
        return Err(shape(&format!("no kind {found:?} is registered for version {version:?}")));
    }
    document.without(&["kind", "apiVersion"]).decode().map_err(|error| shape(&error))
}

/// Keeps what went well; the rest is added to the errors.
pub(super) fn sort<T>(result: Result<T, FieldError>, errors: &mut Vec<FieldError>) -> Option<T> {
    result.map_err(|error| errors.push(error)).ok()
}
