//! Publishes the ClusterTrustBundle for the API server's serving certificate.

use crate::config::Config;
use crate::error::Result;
use crate::runner::recent_kinds::{ClusterTrustBundle, TrustBundleSpec};
use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use jiff::Timestamp;
use kube::core::{ObjectMeta, TypeMeta};
use ring::digest::{SHA256, digest};
use std::sync::Arc;

const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";

/// The `kube-apiserver-serving-clustertrustbundle-publisher-controller`, which keeps exactly one bundle for
/// the signer, containing [`Config::root_ca`].
#[derive(Debug)]
pub(crate) struct TrustBundlePublisher {
    bundles: Informer<ClusterTrustBundle>,
    /// The desired bundle, or `None` if no root CA certificate is configured.
    desired: Option<ClusterTrustBundle>,
}

impl TrustBundlePublisher {
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let has_certificate = config.root_ca.contains("-----BEGIN CERTIFICATE-----");
        let desired = if has_certificate { Some(build_bundle(&config.root_ca)) } else { None };
        Self { bundles: informers.get(), desired }
    }
}

/// Builds the ClusterTrustBundle for a CA. Its name has the same content hash as upstream's, so that each
/// implementation recognizes the other's bundle.
fn build_bundle(pem: &str) -> ClusterTrustBundle {
    let hash = hex::encode(&digest(&SHA256, pem.as_bytes()).as_ref()[..12]);
    ClusterTrustBundle {
        types: Some(TypeMeta::resource::<ClusterTrustBundle>()),
        metadata: ObjectMeta {
            name: Some(format!("{}:{hash}", SIGNER.replace('/', ":"))),
            ..ObjectMeta::default()
        },
        spec: TrustBundleSpec { signer_name: SIGNER.to_owned(), trust_bundle: pem.to_owned() },
    }
}

impl Reconcile for TrustBundlePublisher {
    /// The existing ClusterTrustBundles of the signer.
    type View = Vec<Arc<ClusterTrustBundle>>;

    fn name(&self) -> &'static str {
        "kube-apiserver-serving-clustertrustbundle-publisher"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.once(Key::cluster("bundle"));
        wiring.watch::<ClusterTrustBundle>(|_| vec![Key::cluster("bundle")]);
    }

    async fn observe(&self, _: &Key) -> Result<Option<Self::View>> {
        Ok(Some(self.bundles.list().into_iter().filter(|bundle| bundle.spec.signer_name == SIGNER).collect()))
    }

    fn plan(&self, bundles: &Self::View, _: Timestamp) -> Plan {
        let Some(desired) = &self.desired else { return Plan::nothing() };
        let (current, others): (Vec<_>, Vec<_>) =
            bundles.iter().partition(|bundle| bundle.metadata.name == desired.metadata.name);

        let mut actions = Vec::new();
        match current.first() {
            None => actions.push(Action::Create(desired.clone().into(), None)),
            Some(current) if current.spec == desired.spec => {}
            Some(current) => {
                let updated = ClusterTrustBundle { metadata: current.metadata.clone(), ..desired.clone() };
                actions.push(Action::Update(updated.into()));
            }
        }

        // Delete stale bundles last, so that the signer always has a bundle.
        for stale in others {
            if stale.metadata.deletion_timestamp.is_none() {
                actions.push(Delete::of(Target::of(stale.as_ref())).into());
            }
        }
        Plan::of(actions)
    }
}
