//! Gauges of object counts, computed from the informer caches at scrape time.

use super::{encode_value, gauge_encoder};
use crate::objects::nodes;
use crate::objects::storage::requested_class;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube_ctrl_informer::Informer;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::collections::BTreeMap;
use std::fmt;

/// The informer caches whose objects are counted at scrape time.
#[derive(Debug)]
pub(crate) struct ObjectCountGauges {
    pub(crate) nodes: Option<Informer<Node>>,
    pub(crate) volumes: Option<Informer<PersistentVolume>>,
    pub(crate) claims: Option<Informer<PersistentVolumeClaim>>,
    pub(crate) hpas: Option<Informer<HorizontalPodAutoscaler>>,
}

/// Object counts by metric label: the number of ready nodes or bound volumes, and the number of all others.
type CountsByLabel<L> = BTreeMap<L, (usize, usize)>;

fn count_by_label<L: Ord>(found: impl Iterator<Item = (L, bool)>) -> CountsByLabel<L> {
    let mut counts = CountsByLabel::new();
    for (label, is_ok) in found {
        let (ok, others) = counts.entry(label).or_default();
        *if is_ok { ok } else { others } += 1;
    }
    counts
}

impl ObjectCountGauges {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        self.nodes.iter().try_for_each(|nodes| encode_nodes(nodes, encoder))?;
        self.volumes.iter().try_for_each(|volumes| encode_volumes(volumes, encoder))?;
        self.claims.iter().try_for_each(|claims| encode_claims(claims, encoder))?;
        self.hpas.iter().try_for_each(|hpas| {
            let name = "horizontal_pod_autoscaler_controller_num_horizontal_pod_autoscalers";
            let number = ConstGauge::new(hpas.list().len() as f64);
            number.encode(gauge_encoder(encoder, name, "Current number of controlled HPA objects")?)?;
            encode_desired_replicas(hpas, encoder)
        })
    }
}

fn encode_desired_replicas(
    hpas: &Informer<HorizontalPodAutoscaler>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let name = "horizontal_pod_autoscaler_controller_desired_replicas";
    let mut sizes = gauge_encoder(encoder, name, "Current desired replica count for HPA objects")?;
    hpas.list().iter().try_for_each(|hpa| {
        let Some(status) = &hpa.status else { return Ok(()) };
        let label = |text: &Option<String>| text.clone().unwrap_or_default();
        let namespace = label(&hpa.metadata.namespace);
        let name = label(&hpa.metadata.name);
        encode_value(
            &mut sizes,
            [("namespace", &namespace), ("hpa_name", &name)],
            status.desired_replicas.into(),
        )
    })
}

fn encode_nodes(nodes: &Informer<Node>, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let nodes = nodes.list();
    let zones = count_by_label(nodes.iter().map(|node| (nodes::zone_key(node), nodes::is_ready(node))));
    let mut size =
        gauge_encoder(encoder, "node_collector_zone_size", "Number of registered Nodes per zones")?;
    for (zone, (ready, others)) in &zones {
        encode_value(&mut size, [("zone", zone)], (ready + others) as f64)?;
    }
    let mut health =
        gauge_encoder(encoder, "node_collector_zone_health", "Percentage of healthy nodes per zone")?;
    for (zone, (ready, others)) in &zones {
        encode_value(&mut health, [("zone", zone)], 100.0 * *ready as f64 / (ready + others) as f64)?;
    }
    let name = "node_collector_unhealthy_nodes_in_zone";
    let mut unhealthy = gauge_encoder(encoder, name, "Number of not Ready Nodes per zones")?;
    zones
        .iter()
        .try_for_each(|(zone, (_, others))| encode_value(&mut unhealthy, [("zone", zone)], *others as f64))
}

fn encode_volumes(volumes: &Informer<PersistentVolume>, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let bound = |volume: &PersistentVolume| {
        let class = volume.spec.as_ref().and_then(|spec| spec.storage_class_name.clone());
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        (class.unwrap_or_default(), phase == Some("Bound"))
    };
    let classes = count_by_label(volumes.list().iter().map(|volume| bound(volume)));
    let help = "Gauge measuring number of persistent volume currently bound";
    let mut family = gauge_encoder(encoder, "pv_collector_bound_pv_count", help)?;
    for (class, (bound, _)) in &classes {
        encode_value(&mut family, [("storage_class", class)], *bound as f64)?;
    }
    let help = "Gauge measuring number of persistent volume currently unbound";
    let mut family = gauge_encoder(encoder, "pv_collector_unbound_pv_count", help)?;
    classes.iter().try_for_each(|(class, (_, others))| {
        encode_value(&mut family, [("storage_class", class)], *others as f64)
    })
}

/// Returns the metric labels for a PVC's namespace, StorageClass and VolumeAttributesClass.
fn claim_labels((namespace, class, attributes): &(String, String, String)) -> [(&str, &str); 3] {
    [("namespace", namespace), ("storage_class", class), ("volume_attributes_class", attributes)]
}

fn encode_claims(
    claims: &Informer<PersistentVolumeClaim>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let bound = |claim: &PersistentVolumeClaim| {
        let class = requested_class(claim).unwrap_or_default().to_owned();
        let attributes = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        let namespace = claim.metadata.namespace.clone().unwrap_or_default();
        ((namespace, class, attributes.unwrap_or_default()), phase == Some("Bound"))
    };
    let groups = count_by_label(claims.list().iter().map(|claim| bound(claim)));
    let help = "Gauge measuring number of persistent volume claim currently bound";
    let mut family = gauge_encoder(encoder, "pv_collector_bound_pvc_count", help)?;
    for (group, (bound, _)) in &groups {
        encode_value(&mut family, claim_labels(group), *bound as f64)?;
    }
    let help = "Gauge measuring number of persistent volume claim currently unbound";
    let mut family = gauge_encoder(encoder, "pv_collector_unbound_pvc_count", help)?;
    groups
        .iter()
        .try_for_each(|(group, (_, others))| encode_value(&mut family, claim_labels(group), *others as f64))
}
