//! The ClusterTrustBundle of the API server's serving certificate.

use crate::recent::{ClusterTrustBundle, TrustBundleSpec};
use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use crate::{Config, Result};
use jiff::Timestamp;
use kube::core::{ObjectMeta, TypeMeta};
use ring::digest::{SHA256, digest};
use std::sync::Arc;

const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";

/// The controller `kube-apiserver-serving-clustertrustbundle-publisher-controller`: the signer has one bundle, with [`Config::root_ca`].
#[derive(Debug)]
pub(crate) struct TrustBundlePublisher {
    bundles: Informer<ClusterTrustBundle>,
    /// None without a certificate.
    wanted: Option<ClusterTrustBundle>,
}

impl TrustBundlePublisher {
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let pem = Some(&config.root_ca).filter(|pem| pem.contains("-----BEGIN CERTIFICATE-----"));
        Self { bundles: informers.get(), wanted: pem.map(|pem| bundle(pem)) }
    }
}

/// Its name is upstream's, after its content, so that either controller finds the other's.
fn bundle(pem: &str) -> ClusterTrustBundle {
    let hash: String =
        digest(&SHA256, pem.as_bytes()).as_ref().iter().take(12).map(|byte| format!("{byte:02x}")).collect();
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
    /// The signer's bundles.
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
        let Some(wanted) = &self.wanted else { return Plan::nothing() };
        let (own, others): (Vec<_>, Vec<_>) =
            bundles.iter().partition(|one| one.metadata.name == wanted.metadata.name);
        let write = match own.first() {
            None => Some(Action::Create(wanted.clone().into(), None)),
            Some(own) if own.spec == wanted.spec => None,
            Some(own) => Some(Action::Update(
                ClusterTrustBundle { metadata: own.metadata.clone(), ..wanted.clone() }.into(),
            )),
        };
        // The old ones go last, so that the signer is never without one.
        let old = others.into_iter().filter(|old| old.metadata.deletion_timestamp.is_none());
        Plan::of(
            write.into_iter().chain(old.map(|old| Delete::of(Target::of(old.as_ref())).into())).collect(),
        )
    }
}
