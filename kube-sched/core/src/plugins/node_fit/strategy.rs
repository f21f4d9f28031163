//! Scoring strategies, which turn a node's resource utilization into a score.

use serde::Deserialize;

use crate::framework::{Cycle, MAX_NODE_SCORE, ResultDependencies};
use crate::plugins::args::UtilizationShapePoint;
use crate::plugins::dynamic_resources::ClassDevices;
use crate::resources::Amounts;
use crate::snapshot::NodeView;

/// The maximum score of a point in the `shape` function of [`ScoringStrategy::RequestedToCapacityRatio`].
const MAX_SHAPE_SCORE: i64 = 10;

/// A resource and its scoring weight.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct ResourceWeight {
    /// The resource's name.
    pub name: String,
    /// The resource's weight, 1 to 100. Defaults to 1 in plugin arguments.
    #[serde(default)]
    pub weight: i64,
}

/// Returns CPU and memory with equal weights.
pub(crate) fn cpu_and_memory() -> Vec<ResourceWeight> {
    ["cpu", "memory"].map(|name| ResourceWeight { name: name.to_owned(), weight: 1 }).into()
}

/// The use of one resource on a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) requested: i64,
    /// The allocatable amount, which is zero if the node lacks the resource.
    pub(crate) capacity: i64,
}

/// The scoring strategy of `NodeResourcesFit`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum ScoringStrategy {
    /// Prefers nodes with more free resources.
    #[default]
    LeastAllocated,
    /// Prefers nodes with fewer free resources (bin packing).
    MostAllocated,
    /// Scores by a function of utilization, given as points in ascending order of utilization.
    RequestedToCapacityRatio(Vec<UtilizationShapePoint>),
}

impl ScoringStrategy {
    /// Scores one resource. `capacity` must not be zero.
    fn resource_score(&self, requested: i64, capacity: i64) -> i64 {
        let share = |amount: i64| amount.saturating_mul(MAX_NODE_SCORE) / capacity;
        match self {
            Self::LeastAllocated if requested > capacity => 0,
            Self::LeastAllocated => share(capacity - requested),
            Self::MostAllocated => share(requested.min(capacity)),
            Self::RequestedToCapacityRatio(shape) => interpolate(shape, share(requested.min(capacity))),
        }
    }

    /// Returns the weighted mean of the per-resource scores. As in upstream, `RequestedToCapacityRatio`
    /// leaves out resources that score zero.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        reason = "a mean of scores is small"
    )]
    pub(super) fn weighted_score(&self, weighted_usage: impl Iterator<Item = (i64, Usage)>) -> i64 {
        let shaped = matches!(self, Self::RequestedToCapacityRatio(_));
        let mut sum = 0;
        let mut weights = 0;
        for (weight, usage) in weighted_usage.filter(|(_, usage)| usage.capacity != 0) {
            let score = self.resource_score(usage.requested, usage.capacity);
            if !shaped || score > 0 {
                sum += score * weight;
                weights += weight;
            }
        }
        if weights == 0 {
            return 0;
        }

        // `RequestedToCapacityRatio` rounds its mean, whereas the other strategies truncate it.
        if shaped { (sum as f64 / weights as f64).round() as i64 } else { sum / weights }
    }
}

/// Evaluates a piecewise linear function, scaled from [`MAX_SHAPE_SCORE`] to [`MAX_NODE_SCORE`].
/// The function is constant before its first point and after its last.
pub(crate) fn interpolate(shape: &[UtilizationShapePoint], utilization: i64) -> i64 {
    let Some(next) = shape.iter().position(|point| utilization <= point.utilization) else {
        return shape.last().map_or(0, node_score);
    };
    let right = &shape[next];
    if next == 0 {
        return node_score(right);
    }

    let left = &shape[next - 1];
    let rise = node_score(right) - node_score(left);
    node_score(left) + rise * (utilization - left.utilization) / (right.utilization - left.utilization)
}

fn node_score(point: &UtilizationShapePoint) -> i64 {
    point.score * (MAX_NODE_SCORE / MAX_SHAPE_SCORE)
}

/// A scored resource and the pod's request for it, resolved once per pod.
pub(crate) enum ScoredResource<'a> {
    Cpu(i64),
    Memory(i64),
    Ephemeral(i64),
    Extended {
        name: &'a str,
        amount: i64,
        /// The devices of the DeviceClass that provides the resource. They count on nodes that do not advertise it.
        devices: Option<ClassDevices<'a>>,
    },
}

impl<'a> ScoredResource<'a> {
    /// Resolves a resource by name, taking CPU and memory requests from `base`. Returns `None` for an
    /// extended resource that the pod does not request.
    pub(crate) fn new(name: &'a str, cycle: &Cycle<'a>, base: Amounts) -> Option<Self> {
        let pod = cycle.pod;
        match name {
            "cpu" => Some(Self::Cpu(base.milli_cpu)),
            "memory" => Some(Self::Memory(base.memory)),
            "ephemeral-storage" => Some(Self::Ephemeral(pod.requests.base.ephemeral_storage)),
            name => match pod.requests.get(name) {
                0 => None,
                amount => {
                    let devices = ClassDevices::of_resource(cycle.snapshot, name);
                    Some(Self::Extended { name, amount, devices })
                }
            },
        }
    }

    /// The amount that the pod requests.
    pub(crate) fn pod_request(&self) -> i64 {
        match *self {
            Self::Cpu(amount)
            | Self::Memory(amount)
            | Self::Ephemeral(amount)
            | Self::Extended { amount, .. } => amount,
        }
    }

    /// Returns the node's usage with the pod added. `used` has the CPU and memory of the pods that are there.
    pub(crate) fn usage_on(&self, node: NodeView<'_>, used: Amounts) -> Usage {
        let total = node.allocatable();
        let (capacity, used) = match self {
            Self::Cpu(_) => (total.milli_cpu, used.milli_cpu),
            Self::Memory(_) => (total.memory, used.memory),
            Self::Ephemeral(_) => (total.ephemeral_storage, node.requested().ephemeral_storage),
            Self::Extended { name, devices, .. } => {
                let (advertised, used) = node.extended(name);
                if advertised == 0
                    && let Some(devices) = devices
                    && let Some(counts) = node.info().and_then(|node| devices.count_on(node))
                {
                    (counts.total, counts.allocated)
                } else {
                    (advertised, used)
                }
            }
        };

        // A pod that requests exabytes saturates the node's sum, which is too low once that pod has gone. A score out
        // of range would fail the cycles of other pods.
        Usage { requested: used.max(0).saturating_add(self.pod_request()), capacity }
    }

    /// Returns what a score over these resources depends on. Devices are allocated without a change to any node.
    pub(crate) fn dependencies<'r>(mut resources: impl Iterator<Item = &'r Self>) -> ResultDependencies
    where
        'a: 'r,
    {
        if resources.any(|resource| matches!(resource, Self::Extended { devices: Some(_), .. })) {
            ResultDependencies::Cluster
        } else {
            ResultDependencies::Node
        }
    }
}
