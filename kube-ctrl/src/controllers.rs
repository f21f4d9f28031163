//! The table of controllers: a row each.

use crate::manager::Starter;
use crate::{
    Result, attachdetach, bootstraptoken, certificates, clusterroleaggregation, cronjob, daemonset,
    deployment, devicetainteviction, disruption, endpoints, endpointslice, endpointslicemirroring,
    ephemeralvolume, garbagecollector, horizontalpodautoscaler, job, namespace, nodeipam, nodelifecycle,
    persistentvolume, podgc, policystatus, replicaset, replicationcontroller, resourceclaim, resourcequota,
    serviceaccount, serviceaccounttoken, servicecidr, statefulset, storageversionmigrator, tainteviction,
    ttl, ttlafterfinished, volumeexpansion, volumeprotection,
};
use std::sync::Arc;

/// A controller, or a few that are switched on and off as one.
pub(crate) struct Row {
    /// What upstream's flag `--controllers` calls it, which is not always the name that its events carry.
    pub(crate) name: &'static str,
    /// Wires it.
    pub(crate) start: fn(&mut Starter) -> Result<()>,
}

const fn row(name: &'static str, start: fn(&mut Starter) -> Result<()>) -> Row {
    Row { name, start }
}

/// Every controller of this crate.
pub(crate) const ROWS: &[Row] = &[
    row("namespace-controller", |s| s.add(namespace::NamespaceController::new)),
    row("serviceaccount-controller", |s| s.add(serviceaccount::ServiceAccountController::new)),
    row("root-ca-certificate-publisher-controller", |s| {
        s.add_with(|informers, config| serviceaccount::RootCaPublisher::new(informers, &config.root_ca))
    }),
    row("replicaset-controller", |s| s.add(replicaset::ReplicaSetController::new)),
    row("deployment-controller", |s| s.add(deployment::DeploymentController::new)),
    row("statefulset-controller", |s| s.add(statefulset::StatefulSetController::new)),
    row("daemonset-controller", |s| s.add(daemonset::DaemonSetController::new)),
    row("job-controller", |s| s.add(job::JobController::new)),
    row("cronjob-controller", |s| s.add(cronjob::CronJobController::new)),
    row("ttl-after-finished-controller", |s| s.add(ttlafterfinished::TtlAfterFinishedController::new)),
    row("replicationcontroller-controller", |s| {
        s.add(replicationcontroller::ReplicationControllerController::new)
    }),
    row("horizontal-pod-autoscaler-controller", |s| {
        s.add_with(horizontalpodautoscaler::HorizontalPodAutoscalerController::new)
    }),
    row("disruption-controller", |s| s.add(disruption::DisruptionController::new)),
    row("endpointslice-controller", |s| s.add_with(endpointslice::EndpointSliceController::configured)),
    row("endpoints-controller", |s| s.add(endpoints::Keeper::new)),
    row("node-ipam-controller", |s| {
        let (pools, metrics) = (nodeipam::Pool::all(&s.config)?, s.metrics.clone());
        s.add_with(|informers, config| nodeipam::NodeIpamController::over(informers, pools, config, metrics))
    }),
    row("node-lifecycle-controller", |s| {
        let rates = s.eviction_rates;
        s.add_with(|informers, config| {
            nodelifecycle::NodeLifecycleController::new(informers, config).evicting(rates)
        })
    }),
    row("taint-eviction-controller", |s| s.add_with(tainteviction::TaintEvictionController::new)),
    row("device-taint-eviction-controller", |s| {
        s.add(devicetainteviction::DeviceTaintEvictionController::new)?;
        s.add(devicetainteviction::TaintRuleStatusController::new)
    }),
    row("pod-garbage-collector-controller", |s| s.add_with(podgc::PodGcController::new)),
    row("resourceclaim-controller", |s| {
        s.add(resourceclaim::PodClaimsController::new)?;
        s.add(resourceclaim::ClaimReleaseController::new)
    }),
    row("persistentvolumeclaim-protection-controller", |s| {
        s.add(volumeprotection::ClaimProtectionController::new)?;
        s.add(volumeprotection::UnusedClaimController::new)
    }),
    row("persistentvolume-protection-controller", |s| {
        s.add(volumeprotection::VolumeProtectionController::new)
    }),
    row("persistentvolume-binder-controller", |s| {
        s.add(persistentvolume::ClaimBinder::new)?;
        s.add(persistentvolume::VolumeBinder::new)?;
        s.add_with(persistentvolume::Recycler::new)
    }),
    row("persistentvolume-expander-controller", |s| s.add(volumeexpansion::VolumeExpansionController::new)),
    row("ephemeral-volume-controller", |s| s.add(ephemeralvolume::EphemeralVolumeController::new)),
    row("serviceaccount-token-controller", |s| {
        s.add_with(|informers, config| serviceaccounttoken::TokenController::new(informers, &config.root_ca))
    }),
    row("legacy-serviceaccount-token-cleaner-controller", |s| {
        s.add_with(serviceaccounttoken::LegacyTokenCleaner::configured)
    }),
    row("resourcequota-controller", |s| {
        let (tasks, shutdown) = (s.tasks.clone(), s.shutdown.clone());
        s.add_with(|informers, config| {
            resourcequota::ResourceQuotaController::new(informers, config.clock, tasks, shutdown)
        })
    }),
    row("endpointslice-mirroring-controller", |s| {
        s.add_with(endpointslicemirroring::EndpointSliceMirroringController::configured)
    }),
    row("certificatesigningrequest-approving-controller", |s| s.add(certificates::CsrApprover::new)),
    row("certificatesigningrequest-signing-controller", |s| {
        let signers = s.signers.clone();
        s.add_with(|informers, config| certificates::CsrSigner::over(informers, signers, config.clock))
    }),
    row("certificatesigningrequest-cleaner-controller", |s| s.add(certificates::CsrCleaner::new)),
    row("podcertificaterequest-cleaner-controller", |s| {
        s.add(certificates::PodCertificateRequestCleaner::new)
    }),
    row("kube-apiserver-serving-clustertrustbundle-publisher-controller", |s| {
        s.add_with(certificates::TrustBundlePublisher::new)
    }),
    row("bootstrap-signer-controller", |s| {
        s.add_with(|informers, config| bootstraptoken::BootstrapSigner::new(informers, config.clock))
    }),
    row("token-cleaner-controller", |s| s.add(bootstraptoken::TokenCleaner::new)),
    row("clusterrole-aggregation-controller", |s| {
        s.add(clusterroleaggregation::ClusterRoleAggregationController::new)
    }),
    row("ttl-controller", |s| s.add(ttl::TtlController::new)),
    row("service-cidr-controller", |s| s.add(servicecidr::ServiceCidrController::new)),
    row("persistentvolume-attach-detach-controller", |s| {
        s.add_with(attachdetach::AttachDetachController::configured)
    }),
    row("volumeattributesclass-protection-controller", |s| {
        s.add(volumeprotection::ClassProtectionController::new)
    }),
    row("validatingadmissionpolicy-status-controller", |s| s.add(policystatus::PolicyStatusController::new)),
    row("storage-version-migrator-controller", |s| s.add(storageversionmigrator::Migrator::new)),
    row("garbage-collector-controller", |s| {
        let collector =
            garbagecollector::GarbageCollector::new(&Arc::new(s.informers.share(s.client(), false)))
                .counting(s.metrics.clone());
        s.tasks.spawn(collector.clone().watch_resources(s.tasks.clone(), s.shutdown.clone()));
        s.add(|_| collector)
    }),
];
