//! A gRPC client for a DRA driver.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    checkpoint::{ClaimInfo, PreparedDevice},
    health::HealthWatcher,
    messages::{Claim, NodePrepareResourcesResponse, NodeResourcesRequest, NodeUnprepareResourcesResponse},
};
use crate::{Error, Result, host::rpc::ReconnectingClient};

/// The timeout for calls to a DRA driver.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);

/// A version of the DRA plugin gRPC API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DraApiVersion {
    V1,
    V1beta1,
}

impl DraApiVersion {
    /// The supported versions, with the service names that drivers advertise.
    const ALL: [(&'static str, Self); 2] = [("v1.DRAPlugin", Self::V1), ("v1beta1.DRAPlugin", Self::V1beta1)];

    /// Picks the first of the driver's advertised versions that the kubelet supports.
    pub(super) fn negotiate(offered: &[String]) -> Result<Self> {
        for offer in offered {
            if let Some((_, version)) = Self::ALL.iter().find(|(name, _)| name == offer) {
                return Ok(*version);
            }
        }

        let supported = Self::ALL.map(|(name, _)| name);
        Err(Error::Invalid(format!(
            "none of services supported by the plugin ({offered:?}) are supported by the kubelet ({supported:?})"
        )))
    }
}

/// A registered instance of a DRA driver.
#[derive(Debug)]
pub(super) struct DraDriver {
    pub(super) peer: Arc<ReconnectingClient>,
    pub(super) health: HealthWatcher,
    version: DraApiVersion,
}

/// The prepared devices of each claim, by claim UID.
pub(super) type DevicesByClaim = BTreeMap<String, Vec<PreparedDevice>>;

impl DraDriver {
    pub(super) fn new(peer: Arc<ReconnectingClient>, health: HealthWatcher, version: DraApiVersion) -> Self {
        Self { peer, health, version }
    }

    /// Calls `NodePrepareResources` for these claims. The call is idempotent.
    pub(super) async fn prepare(&self, claims: &[ClaimInfo]) -> Result<DevicesByClaim> {
        let method = match self.version {
            DraApiVersion::V1 => "/k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/NodePrepareResources",
            DraApiVersion::V1beta1 => "/k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin/NodePrepareResources",
        };
        let response: NodePrepareResourcesResponse =
            self.peer.connection().await?.call_with_timeout(method, request(claims), CALL_TIMEOUT).await?;
        let results = response.claims.into_iter().map(|(uid, response)| {
            let devices = response.devices.into_iter().map(|device| PreparedDevice {
                pool_name: device.pool_name,
                device_name: device.device_name,
                request_names: device.request_names,
                cdi_devices: device.cdi_device_ids,
            });
            ClaimResult { uid, error: response.error, devices: devices.collect() }
        });
        check_results("NodePrepareResources", claims, results)
    }

    /// Calls `NodeUnprepareResources` for these claims.
    pub(super) async fn unprepare(&self, claims: &[ClaimInfo]) -> Result<()> {
        let method = match self.version {
            DraApiVersion::V1 => "/k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/NodeUnprepareResources",
            DraApiVersion::V1beta1 => "/k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin/NodeUnprepareResources",
        };
        let response: NodeUnprepareResourcesResponse =
            self.peer.connection().await?.call_with_timeout(method, request(claims), CALL_TIMEOUT).await?;

        let results = response.claims.into_iter().map(|(uid, response)| ClaimResult {
            uid,
            error: response.error,
            devices: Vec::new(),
        });
        check_results("NodeUnprepareResources", claims, results)?;
        Ok(())
    }
}

fn request(claims: &[ClaimInfo]) -> NodeResourcesRequest {
    let claims = claims.iter().map(|claim| Claim {
        namespace: claim.namespace.clone(),
        uid: claim.uid.clone(),
        name: claim.name.clone(),
    });
    NodeResourcesRequest { claims: claims.collect() }
}

/// A driver's result for one claim.
struct ClaimResult {
    uid: String,
    /// The driver's error message, which is empty on success.
    error: String,
    devices: Vec<PreparedDevice>,
}

/// Checks that the response has a successful result for every requested claim and for no other, and returns
/// the devices.
fn check_results(
    call: &str,
    claims: &[ClaimInfo],
    results: impl Iterator<Item = ClaimResult>,
) -> Result<DevicesByClaim> {
    let mut checked = DevicesByClaim::new();
    for ClaimResult { uid, error, devices } in results {
        let Some(claim) = claims.iter().find(|claim| claim.uid == uid) else {
            return Err(Error::Failed(format!("{call} returned result for unknown claim UID {uid}")));
        };
        if !error.is_empty() {
            return Err(Error::Failed(format!("{call} failed for ResourceClaim {}: {error}", claim.name)));
        }
        checked.insert(uid, devices);
    }
    match claims.len() - checked.len() {
        0 => Ok(checked),
        skipped => Err(Error::Failed(format!("{call} skipped {skipped} ResourceClaims"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dra_response_must_cover_exactly_requested_claims() {
        let claim =
            |uid: &str| ClaimInfo { uid: uid.into(), name: format!("claim-{uid}"), ..ClaimInfo::default() };
        let claims = [claim("a"), claim("b")];
        let validate = |results: &[(&str, &str)]| {
            let results = results.iter().map(|&(uid, error)| ClaimResult {
                uid: uid.into(),
                error: error.into(),
                devices: Vec::new(),
            });
            check_results("Call", &claims, results)
                .map(|response| response.len())
                .map_err(|error| error.to_string())
        };
        assert_eq!(validate(&[("b", ""), ("a", "")]), Ok(2));
        assert_eq!(validate(&[("a", "")]), Err("Call skipped 1 ResourceClaims".into()));
        assert_eq!(validate(&[("c", "")]), Err("Call returned result for unknown claim UID c".into()));
        assert_eq!(validate(&[("a", "no")]), Err("Call failed for ResourceClaim claim-a: no".into()));
    }

    #[test]
    fn dra_version_negotiation_picks_first_supported() {
        let choose = |offered: &[&str]| {
            DraApiVersion::negotiate(&offered.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).ok()
        };
        assert_eq!(choose(&["v1beta1.DRAPlugin", "v1.DRAPlugin"]), Some(DraApiVersion::V1beta1));
        assert_eq!(choose(&["v2.DRAPlugin", "v1.DRAPlugin"]), Some(DraApiVersion::V1));
        assert_eq!(choose(&["v1alpha4.Node"]), None);
        assert_eq!(choose(&[]), None);
    }
}
