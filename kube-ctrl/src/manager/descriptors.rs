//! The table of built-in controllers, with the name and constructor of each.

use super::context::ControllerContext;
use crate::api_machinery::{
    garbagecollector, namespace, policystatus, resourcequota, storageversionmigrator,
};
use crate::auth::{
    bootstraptoken, certificates, clusterroleaggregation, serviceaccount, serviceaccounttoken,
};
use crate::config::controller_names::{DISABLED_BY_DEFAULT, SELINUX_WARNING};
use crate::devices::{devicetainteviction, resourceclaim};
use crate::error::Result;
use crate::networking::{endpoints, endpointslice, endpointslicemirroring, servicecidr};
use crate::nodes::{nodeipam, nodelifecycle, tainteviction, ttl};
use crate::runner::CachedFields;
use crate::storage::{
    attachdetach, ephemeralvolume, persistentvolume, selinuxwarning, volumeexpansion, volumeprotection,
};
use crate::workloads::{
    cronjob, daemonset, deployment, disruption, horizontalpodautoscaler, job, podgc, replicaset,
    replicationcontroller, statefulset, ttlafterfinished,
};
use std::sync::Arc;

/// Returns the names of the controllers that run by default, as accepted by upstream's `--controllers` flag.
pub fn controllers() -> Vec<&'static str> {
    CONTROLLER_DESCRIPTORS
        .iter()
        .map(|row| row.name)
        .filter(|name| !DISABLED_BY_DEFAULT.contains(name))
        .collect()
}

/// Describes one controller, or a group of controllers that are enabled together.
pub(super) struct ControllerDescriptor {
    /// The name in upstream's `--controllers` flag, which may differ from the source component in the
    /// controller's Events.
    pub(super) name: &'static str,
    /// Constructs the controller and registers it with the manager.
    pub(super) start: fn(&mut ControllerContext) -> Result<()>,
}

const fn descriptor(
    name: &'static str,
    start: fn(&mut ControllerContext) -> Result<()>,
) -> ControllerDescriptor {
    ControllerDescriptor { name, start }
}

/// The descriptors of all built-in controllers.
pub(super) const CONTROLLER_DESCRIPTORS: &[ControllerDescriptor] = &[
    descriptor("namespace-controller", |s| s.add(namespace::NamespaceController::new)),
    descriptor("serviceaccount-controller", |s| s.add(serviceaccount::ServiceAccountController::new)),
    descriptor("root-ca-certificate-publisher-controller", |s| {
        s.add_with(serviceaccount::RootCaPublisher::new)
    }),
    descriptor("replicaset-controller", |s| s.add(replicaset::ReplicaSetController::new)),
    descriptor("deployment-controller", |s| s.add(deployment::DeploymentController::new)),
    descriptor("statefulset-controller", |s| s.add(statefulset::StatefulSetController::new)),
    descriptor("daemonset-controller", |s| s.add(daemonset::DaemonSetController::new)),
    descriptor("job-controller", |s| s.add(job::JobController::new)),
    descriptor("cronjob-controller", |s| s.add(cronjob::CronJobController::new)),
    descriptor("ttl-after-finished-controller", |s| s.add(ttlafterfinished::TtlAfterFinishedController::new)),
    descriptor("replicationcontroller-controller", |s| {
        s.add(replicationcontroller::ReplicationControllerController::new)
    }),
    descriptor("horizontal-pod-autoscaler-controller", |s| {
        s.add_with(horizontalpodautoscaler::HorizontalPodAutoscalerController::new)
    }),
    descriptor("disruption-controller", |s| s.add(disruption::DisruptionController::new)),
    descriptor("endpointslice-controller", |s| s.add_with(endpointslice::EndpointSliceController::new)),
    descriptor("endpoints-controller", |s| s.add(endpoints::EndpointsController::new)),
    descriptor("node-ipam-controller", |s| {
        let pools = s.config.pod_cidr_pools()?;
        let metrics = s.metrics.clone();
        s.add_with(|informers, config| nodeipam::NodeIpamController::new(informers, pools, config, metrics))
    }),
    descriptor("node-lifecycle-controller", |s| s.add_with(nodelifecycle::NodeLifecycleController::new)),
    descriptor("taint-eviction-controller", |s| s.add_with(tainteviction::TaintEvictionController::new)),
    descriptor("device-taint-eviction-controller", |s| {
        s.add(devicetainteviction::DeviceTaintEvictionController::new)?;
        s.add(devicetainteviction::TaintRuleStatusController::new)
    }),
    descriptor("pod-garbage-collector-controller", |s| s.add_with(podgc::PodGcController::new)),
    descriptor("resourceclaim-controller", |s| {
        s.add(resourceclaim::PodClaimsController::new)?;
        s.add(resourceclaim::ClaimReleaseController::new)
    }),
    descriptor("persistentvolumeclaim-protection-controller", |s| {
        s.add(volumeprotection::ClaimProtectionController::new)?;
        s.add(volumeprotection::PvcUnusedConditionController::new)
    }),
    descriptor("persistentvolume-protection-controller", |s| {
        s.add(volumeprotection::VolumeProtectionController::new)
    }),
    descriptor("persistentvolume-binder-controller", |s| {
        s.add(persistentvolume::ClaimBinder::new)?;
        s.add(persistentvolume::VolumeBinder::new)?;
        s.add_with(persistentvolume::Recycler::new)
    }),
    descriptor("persistentvolume-expander-controller", |s| {
        s.add(volumeexpansion::VolumeExpansionController::new)
    }),
    descriptor("ephemeral-volume-controller", |s| s.add(ephemeralvolume::EphemeralVolumeController::new)),
    descriptor(SELINUX_WARNING, |s| {
        let informers = s.informers.share(s.client(), CachedFields::All);
        let controller = selinuxwarning::SeLinuxWarningController::new(&informers);
        s.add(|_| controller)
    }),
    descriptor("serviceaccount-token-controller", |s| {
        s.add_with(|informers, config| serviceaccounttoken::TokenController::new(informers, &config.root_ca))
    }),
    descriptor("legacy-serviceaccount-token-cleaner-controller", |s| {
        s.add_with(serviceaccounttoken::LegacyTokenCleaner::new)
    }),
    descriptor("resourcequota-controller", |s| {
        let tasks = s.tasks.clone();
        let shutdown = s.shutdown.clone();
        s.add_with(|informers, config| {
            resourcequota::ResourceQuotaController::new(informers, config.clock, tasks, shutdown)
        })
    }),
    descriptor("endpointslice-mirroring-controller", |s| {
        s.add_with(endpointslicemirroring::EndpointSliceMirroringController::new)
    }),
    descriptor("certificatesigningrequest-approving-controller", |s| s.add(certificates::CsrApprover::new)),
    descriptor("certificatesigningrequest-signing-controller", |s| {
        let signers = s.signers.clone();
        s.add_with(|informers, config| certificates::CsrSigner::new(informers, signers, config.clock))
    }),
    descriptor("certificatesigningrequest-cleaner-controller", |s| s.add(certificates::CsrCleaner::new)),
    descriptor("podcertificaterequest-cleaner-controller", |s| {
        s.add(certificates::PodCertificateRequestCleaner::new)
    }),
    descriptor("kube-apiserver-serving-clustertrustbundle-publisher-controller", |s| {
        s.add_with(certificates::TrustBundlePublisher::new)
    }),
    descriptor("bootstrap-signer-controller", |s| {
        s.add_with(|informers, config| bootstraptoken::BootstrapSigner::new(informers, config.clock))
    }),
    descriptor("token-cleaner-controller", |s| s.add(bootstraptoken::TokenCleaner::new)),
    descriptor("clusterrole-aggregation-controller", |s| {
        s.add(clusterroleaggregation::ClusterRoleAggregationController::new)
    }),
    descriptor("ttl-controller", |s| s.add(ttl::TtlController::new)),
    descriptor("service-cidr-controller", |s| s.add(servicecidr::ServiceCidrController::new)),
    descriptor("persistentvolume-attach-detach-controller", |s| {
        s.add_with(attachdetach::AttachDetachController::new)
    }),
    descriptor("volumeattributesclass-protection-controller", |s| {
        s.add(volumeprotection::ClassProtectionController::new)
    }),
    descriptor("validatingadmissionpolicy-status-controller", |s| {
        s.add(policystatus::PolicyStatusController::new)
    }),
    descriptor("storage-version-migrator-controller", |s| s.add(storageversionmigrator::Migrator::new)),
    descriptor("garbage-collector-controller", |s| {
        let informers = Arc::new(s.informers.share(s.client(), CachedFields::Lean));
        let collector = garbagecollector::GarbageCollector::new(&informers).with_metrics(s.metrics.clone());
        let discovery = collector.clone().watch_resources(s.tasks.clone(), s.shutdown.clone());
        s.informers.critical_tasks().spawn(&s.tasks, discovery);
        s.add(|_| collector)
    }),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::controller_names;
    use std::collections::BTreeSet;

    #[test]
    fn configuration_accepts_exactly_the_controllers_in_the_table() {
        let in_table = BTreeSet::from_iter(CONTROLLER_DESCRIPTORS.iter().map(|row| row.name));
        assert_eq!(in_table, controller_names::all().collect());
    }
}
