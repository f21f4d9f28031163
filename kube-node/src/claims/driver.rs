//! Calls to a DRA driver.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use tokio::sync::watch;

use super::{
    checkpoint::{Device, Entry},
    messages::{Claim, Prepared, Request, Unprepared},
};
use crate::{Error, Result, rpc::Peer};

/// How long a driver may take to answer.
const PATIENCE: Duration = Duration::from_secs(45);

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V1beta1,
}

impl Version {
    /// As drivers call them.
    const ALL: [(&'static str, Self); 2] = [("v1.DRAPlugin", Self::V1), ("v1beta1.DRAPlugin", Self::V1beta1)];

    /// The first that a driver offers of those that are spoken here.
    pub(super) fn choose(offered: &[String]) -> Result<Self> {
        let known = |offer: &String| Self::ALL.iter().find(|(name, _)| name == offer);
        offered.iter().find_map(known).map(|(_, version)| *version).ok_or_else(|| {
            let ours = Self::ALL.map(|(name, _)| name);
            Error::Invalid(format!(
                "none of services supported by the plugin ({offered:?}) are supported by the kubelet ({ours:?})"
            ))
        })
    }
}

/// An instance of a driver that has registered.
#[derive(Debug)]
pub(super) struct Driver {
    pub(super) peer: Peer,
    version: Version,
}

/// The devices of each claim, by its uid.
pub(super) type Answer = BTreeMap<String, Vec<Device>>;

impl Driver {
    pub(super) fn new(endpoint: PathBuf, version: Version, changed: watch::Sender<()>) -> Self {
        Self { peer: Peer::new(endpoint, changed), version }
    }

    /// Makes the devices of claims ready. What was made ready before stays so.
    pub(super) async fn prepare(&self, claims: &[Entry]) -> Result<Answer> {
        let method = match self.version {
            Version::V1 => "/k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/NodePrepareResources",
            Version::V1beta1 => "/k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin/NodePrepareResources",
        };
        let answer: Prepared = self.peer.link().await?.ask(method, request(claims), PATIENCE).await?;
        let answers = answer.claims.into_iter().map(|(uid, answer)| {
            let devices = answer.devices.into_iter().map(|device| Device {
                pool_name: device.pool_name,
                device_name: device.device_name,
                request_names: device.request_names,
                cdi_devices: device.cdi_device_ids,
            });
            (uid, answer.error, devices.collect())
        });
        check("NodePrepareResources", claims, answers)
    }

    /// Takes them back.
    pub(super) async fn unprepare(&self, claims: &[Entry]) -> Result<()> {
        let method = match self.version {
            Version::V1 => "/k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/NodeUnprepareResources",
            Version::V1beta1 => "/k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin/NodeUnprepareResources",
        };
        let answer: Unprepared = self.peer.link().await?.ask(method, request(claims), PATIENCE).await?;
        let answers = answer.claims.into_iter().map(|(uid, answer)| (uid, answer.error, Vec::new()));
        check("NodeUnprepareResources", claims, answers).map(|_| ())
    }
}

fn request(claims: &[Entry]) -> Request {
    let claim = |entry: &Entry| Claim {
        namespace: entry.namespace.clone(),
        uid: entry.uid.clone(),
        name: entry.name.clone(),
    };
    Request { claims: claims.iter().map(claim).collect() }
}

/// The answers, if there is a good one for each of the claims and for no other.
fn check(
    call: &str,
    claims: &[Entry],
    answers: impl Iterator<Item = (String, String, Vec<Device>)>,
) -> Result<Answer> {
    let mut checked = Answer::new();
    for (uid, error, devices) in answers {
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
    fn every_claim_has_to_be_answered_and_no_other() {
        let claim = |uid: &str| Entry { uid: uid.into(), name: format!("claim-{uid}"), ..Entry::default() };
        let claims = [claim("a"), claim("b")];
        let ask = |answers: &[(&str, &str)]| {
            let answers = answers.iter().map(|(uid, error)| ((*uid).into(), (*error).into(), Vec::new()));
            check("Call", &claims, answers).map(|answer| answer.len()).map_err(|error| error.to_string())
        };
        assert_eq!(ask(&[("b", ""), ("a", "")]), Ok(2));
        assert_eq!(ask(&[("a", "")]), Err("Call skipped 1 ResourceClaims".into()));
        assert_eq!(ask(&[("c", "")]), Err("Call returned result for unknown claim UID c".into()));
        assert_eq!(ask(&[("a", "no")]), Err("Call failed for ResourceClaim claim-a: no".into()));
    }

    #[test]
    fn the_first_version_that_both_speak_is_spoken() {
        let choose = |offered: &[&str]| {
            Version::choose(&offered.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).ok()
        };
        assert_eq!(choose(&["v1beta1.DRAPlugin", "v1.DRAPlugin"]), Some(Version::V1beta1));
        assert_eq!(choose(&["v2.DRAPlugin", "v1.DRAPlugin"]), Some(Version::V1));
        assert_eq!(choose(&["v1alpha4.Node"]), None);
        assert_eq!(choose(&[]), None);
    }
}
