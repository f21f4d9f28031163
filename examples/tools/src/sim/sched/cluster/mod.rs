//! Generates a small random cluster and pending pods to schedule in it. The same seed yields the same objects.

mod common_objects;
mod devices;
mod nodes;
mod pods;
mod profile;
mod random;
mod selectors;
mod storage;

use serde_json::{Value, json};

use random::SeededRng;

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";
const HOST: &str = "kubernetes.io/hostname";
const ZONES: &[&str] = &["z0", "z1", "z2"];
const NAMESPACES: &[&str] = &["n0", "n1", "n2"];
const APPS: &[&str] = &["a", "b", "c"];
const IMAGES: &[&str] =
    &["registry.example.com/web:1", "registry.example.com/db", "small", "registry.example.com:5000/big"];

/// An object to create, its collection path, and the spec and status to patch in afterwards because a create
/// does not keep them.
#[derive(Debug, Clone)]
pub(super) struct InitialObject {
    pub(super) path: String,
    pub(super) object: Value,
    pub(super) spec: Option<Value>,
    pub(super) status: Option<Value>,
}

impl InitialObject {
    fn new(path: impl Into<String>, object: Value) -> Self {
        Self { path: path.into(), object, spec: None, status: None }
    }

    fn with_status(self, status: Value) -> Self {
        Self { status: Some(status), ..self }
    }
}

/// The scheduling features that a generated cluster uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum SchedulingFeatureSet {
    /// Resources, labels, taints, affinity and topology spread constraints.
    Pods,
    /// Adds PVs and PVCs.
    Volumes,
    /// Adds DRA devices and ResourceClaims.
    Devices,
    /// Adds more bound pods and pod priorities, to trigger preemption.
    Preemption,
    /// Picks one of the other feature sets at random for each seed.
    All,
}

/// The generated input for both schedulers: existing objects, pending pods and scheduler profiles.
#[derive(Debug)]
pub(super) struct RandomCluster {
    /// The objects that exist before scheduling starts, in a valid creation order.
    pub(super) items: Vec<InitialObject>,
    /// The pending pods, in submission order.
    pub(super) pods: Vec<Value>,
    /// The `profiles` list of the KubeSchedulerConfiguration.
    pub(super) profiles: Value,
}

impl RandomCluster {
    pub(super) fn new(seed: u64, theme: SchedulingFeatureSet, pods: usize) -> Self {
        let mut rng = SeededRng::new(seed);
        let theme = match theme {
            SchedulingFeatureSet::All => [
                SchedulingFeatureSet::Pods,
                SchedulingFeatureSet::Volumes,
                SchedulingFeatureSet::Devices,
                SchedulingFeatureSet::Preemption,
            ][rng.below(4)],
            theme => theme,
        };
        let max_nodes = if rng.chance(30) { 28 } else { 8 };
        let node_count = 3 + rng.below(max_nodes);
        let mut items = common_objects::items(&mut rng);
        items.extend((0..node_count).map(|index| nodes::node(&mut rng, index)));
        if theme == SchedulingFeatureSet::Volumes {
            items.extend(storage::items(&mut rng, node_count));
        }
        if theme == SchedulingFeatureSet::Devices {
            items.extend(devices::items(&mut rng, node_count));
        }
        let bound_pods =
            rng.below(node_count * if theme == SchedulingFeatureSet::Preemption { 6 } else { 3 });
        items.extend((0..bound_pods).map(|index| pods::bound(&mut rng, theme, index, node_count)));
        let pods = (0..pods).map(|index| pods::pending(&mut rng, theme, index)).collect();
        Self { items, pods, profiles: json!([profile::profile(&mut rng)]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_generation_is_deterministic_per_seed() {
        for theme in [
            SchedulingFeatureSet::Pods,
            SchedulingFeatureSet::Volumes,
            SchedulingFeatureSet::Devices,
            SchedulingFeatureSet::Preemption,
        ] {
            let text = |seed| format!("{:?}", RandomCluster::new(seed, theme, 20));
            assert_eq!(text(1), text(1));
            assert_ne!(text(1), text(2));
        }
    }
}
