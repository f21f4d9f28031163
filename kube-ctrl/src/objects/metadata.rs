//! Reads the metadata of any object.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Returns the value of an annotation.
pub(crate) fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}
