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

/// The informer caches whose objects are counted at scrape time. A kind that no controller watches is `None`.
#[derive(Debug)]
pub(crate) struct ObjectCountGauges {
    pub(crate) nodes: Option<Informer<Node>>,
    pub(crate) volumes: Option<Informer<PersistentVolume>>,
    pub(crate) claims: Option<Informer<PersistentVolumeClaim>>,
    pub(crate) hpas: Option<Informer<HorizontalPodAutoscaler>>,
}

impl ObjectCountGauges {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        if let Some(nodes) = &self.nodes {
            encode_nodes(nodes, encoder)?;
        }
        if let Some(volumes) = &self.volumes {
            encode_volumes(volumes, encoder)?;
        }
        if let Some(claims) = &self.claims {
            encode_claims(claims, encoder)?;
        }
        if let Some(hpas) = &self.hpas {
            encode_hpas(hpas, encoder)?;
        }
        Ok(())
    }
}

fn encode_hpas(hpas: &Informer<HorizontalPodAutoscaler>, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let hpas = hpas.list();
    let name = "horizontal_pod_autoscaler_controller_num_horizontal_pod_autoscalers";
    let number = ConstGauge::new(hpas.len() as f64);
    number.encode(gauge_encoder(encoder, name, "Current number of controlled HPA objects")?)?;

    let name = "horizontal_pod_autoscaler_controller_desired_replicas";
    let mut family = gauge_encoder(encoder, name, "Current desired replica count for HPA objects")?;
    for hpa in &hpas {
        let Some(status) = &hpa.status else { continue };
        let labels = [
            ("namespace", hpa.metadata.namespace.as_deref().unwrap_or_default()),
            ("hpa_name", hpa.metadata.name.as_deref().unwrap_or_default()),
        ];
        encode_value(&mut family, labels, status.desired_replicas.into())?;
    }
    Ok(())
}

/// The number of nodes in one zone.
#[derive(Default)]
struct ZoneCounts {
    total: usize,
    ready: usize,
}

fn encode_nodes(nodes: &Informer<Node>, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut zones: BTreeMap<String, ZoneCounts> = BTreeMap::new();
    for node in nodes.list() {
        let counts = zones.entry(nodes::zone_key(&node)).or_default();
        counts.total += 1;
        if nodes::is_ready(&node) {
            counts.ready += 1;
        }
    }

    let help = "Number of registered Nodes per zones";
    let mut family = gauge_encoder(encoder, "node_collector_zone_size", help)?;
    for (zone, counts) in &zones {
        encode_value(&mut family, [("zone", zone)], counts.total as f64)?;
    }

    let help = "Percentage of healthy nodes per zone";
    let mut family = gauge_encoder(encoder, "node_collector_zone_health", help)?;
    for (zone, counts) in &zones {
        encode_value(&mut family, [("zone", zone)], 100.0 * counts.ready as f64 / counts.total as f64)?;
    }

    let help = "Number of not Ready Nodes per zones";
    let mut family = gauge_encoder(encoder, "node_collector_unhealthy_nodes_in_zone", help)?;
    for (zone, counts) in &zones {
        encode_value(&mut family, [("zone", zone)], (counts.total - counts.ready) as f64)?;
    }
    Ok(())
}

/// The number of PVs or PVCs that have the same metric labels.
#[derive(Default)]
struct BindingCounts {
    bound: usize,
    unbound: usize,
}

impl BindingCounts {
    fn add(&mut self, phase: Option<&str>) {
        if phase == Some("Bound") {
            self.bound += 1;
        } else {
            self.unbound += 1;
        }
    }
}

fn encode_volumes(volumes: &Informer<PersistentVolume>, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut classes: BTreeMap<String, BindingCounts> = BTreeMap::new();
    for volume in volumes.list() {
        let class = volume.spec.as_ref().and_then(|spec| spec.storage_class_name.clone());
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        classes.entry(class.unwrap_or_default()).or_default().add(phase);
    }

    let help = "Gauge measuring number of persistent volume currently bound";
    let mut family = gauge_encoder(encoder, "pv_collector_bound_pv_count", help)?;
    for (class, counts) in &classes {
        encode_value(&mut family, [("storage_class", class)], counts.bound as f64)?;
    }

    let help = "Gauge measuring number of persistent volume currently unbound";
    let mut family = gauge_encoder(encoder, "pv_collector_unbound_pv_count", help)?;
    for (class, counts) in &classes {
        encode_value(&mut family, [("storage_class", class)], counts.unbound as f64)?;
    }
    Ok(())
}

fn encode_claims(
    claims: &Informer<PersistentVolumeClaim>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let claims = claims.list();
    let mut by_labels: BTreeMap<_, BindingCounts> = BTreeMap::new();
    for claim in &claims {
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        by_labels.entry(claim_labels(claim)).or_default().add(phase);
    }

    let help = "Gauge measuring number of persistent volume claim currently bound";
    let mut family = gauge_encoder(encoder, "pv_collector_bound_pvc_count", help)?;
    for (labels, counts) in &by_labels {
        encode_value(&mut family, *labels, counts.bound as f64)?;
    }

    let help = "Gauge measuring number of persistent volume claim currently unbound";
    let mut family = gauge_encoder(encoder, "pv_collector_unbound_pvc_count", help)?;
    for (labels, counts) in &by_labels {
        encode_value(&mut family, *labels, counts.unbound as f64)?;
    }
    Ok(())
}

fn claim_labels(claim: &PersistentVolumeClaim) -> [(&str, &str); 3] {
    let attributes_class = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref());
    [
        ("namespace", claim.metadata.namespace.as_deref().unwrap_or_default()),
        ("storage_class", requested_class(claim).unwrap_or_default()),
        ("volume_attributes_class", attributes_class.unwrap_or_default()),
    ]
}
