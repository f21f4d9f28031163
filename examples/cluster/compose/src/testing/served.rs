//! Explains why a kind is not served.

use kube_api::kinds::Kinds;
use kube_api::{ApiServer, Level};

/// Returns how to select the first Kubernetes version that has a kind, if that is later than the served one.
pub(super) fn later_version_hint(api: &ApiServer, has_kind: impl Fn(&Kinds) -> bool) -> Option<String> {
    let served = api.level();
    if has_kind(&api.kinds()) || has_kind(Kinds::at(served)) {
        return None;
    }
    let level = Level::ALL.iter().find(|level| **level > served && has_kind(Kinds::at(**level)))?;
    Some(format!(
        "it needs Kubernetes {level}, and this cluster serves {served}: use TestCluster::builder().level(Level::{level:?})"
    ))
}
