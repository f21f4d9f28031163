//! The versions of a CRD, including those that are not served, because `managedFields` entries may still refer
//! to them.

use std::collections::BTreeMap;

use kube_api_schema::Level;
use kube_api_schema::schema::SchemaRef;

use crate::kinds::CowStr;

/// All versions of a CRD.
#[derive(Debug)]
pub struct CrdVersions {
    pub(crate) level: Level,
    pub(crate) by_api_version: BTreeMap<String, CrdVersion>,
}

#[derive(Debug)]
pub(crate) struct CrdVersion {
    /// The schema in the form that server-side apply uses.
    pub(crate) apply_schema: SchemaRef,
    /// The JSON pointer to the desired replica count, if there is a `scale` subresource.
    pub(crate) replicas: Option<CowStr>,
}

impl CrdVersions {
    pub(crate) fn get(&self, api_version: &str) -> Option<&CrdVersion> {
        self.by_api_version.get(api_version)
    }
}
