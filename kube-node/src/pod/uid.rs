//! The UID by which the kubelet's components identify a pod.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

use super::names;
use crate::seam::ContainerFilter;

/// A pod's `metadata.uid`. For a static pod, this is the hash of its manifest.
///
/// Maps and messages own a `PodUid`. Lookups take a `&str`, because the API's and the runtime's types hold
/// the UID as a string, which would otherwise have to be copied for each lookup.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PodUid(String);

pub(crate) type PodUidSet = BTreeSet<PodUid>;

impl PodUid {
    /// Returns the pod's UID, which is empty if it has none.
    pub(crate) fn of(pod: &Pod) -> Self {
        Self::from(uid_of(pod))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for PodUid {
    fn from(uid: String) -> Self {
        Self(uid)
    }
}

impl From<&str> for PodUid {
    fn from(uid: &str) -> Self {
        Self(uid.to_owned())
    }
}

impl Borrow<str> for PodUid {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for PodUid {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PodUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Borrows a pod's UID for a lookup. It is empty if the pod has none.
pub(crate) fn uid_of(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// Returns the filter that selects a pod's containers in the runtime, across all of its sandboxes.
pub(crate) fn container_filter(uid: &str) -> ContainerFilter {
    let labels = BTreeMap::from([(names::POD_UID.to_owned(), uid.to_owned())]);
    ContainerFilter { labels, ..ContainerFilter::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_uid_is_a_plain_key_in_checkpoints() {
        let json = r#"{"uid-a":1}"#;
        let by_uid: BTreeMap<PodUid, u32> = serde_json::from_str(json).unwrap();
        assert_eq!(by_uid.get("uid-a"), Some(&1));
        assert_eq!(serde_json::to_string(&by_uid).unwrap(), json);
    }
}
