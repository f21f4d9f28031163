//! The `ImageLocality` plugin, which prefers nodes that already have a pod's images.

use std::sync::Arc;

use crate::framework::{Cycle, MAX_NODE_SCORE, NodeScore, Plugin, ResultDependencies, Score};
use crate::snapshot::{NodeId, Snapshot};

const MB: i64 = 1024 * 1024;
/// The total image size, in bytes, below which a node scores zero.
const MIN_THRESHOLD: i64 = 23 * MB;
/// The total image size per container, in bytes, at which a node gets the maximum score.
const MAX_CONTAINER_THRESHOLD: i64 = 1000 * MB;

/// Prefers nodes that have the pod's images, weighted by image size and by the fraction of nodes that have
/// each image.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ImageLocality;

impl Plugin for ImageLocality {
    fn name(&self) -> &'static str {
        "ImageLocality"
    }

    crate::takes_part!(Score);
}

struct ImageLocalityScorer<'a> {
    snapshot: &'a Snapshot,
    /// The pod's images that are on some node, each with its size scaled by the fraction of nodes that have it.
    images: Vec<(&'a Arc<str>, i64)>,
    max: i64,
}

impl Score for ImageLocality {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        reason = "sizes of images need no more than 52 bits"
    )]
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let snapshot = cycle.snapshot;
        let pod_images = &cycle.pod.template.images;
        let mut images = Vec::new();
        for image in pod_images.iter() {
            // An image that few nodes have counts less, or those nodes would attract all of its pods.
            let Some((size, nodes)) = snapshot.image(image) else { continue };
            let scaled = size as f64 * f64::from(nodes) / snapshot.node_count() as f64;
            images.push((image, scaled as i64));
        }
        // If no node has any of the images, all nodes score zero, so scoring can be skipped.
        if images.is_empty() {
            return None;
        }

        let max = MAX_CONTAINER_THRESHOLD.saturating_mul(i64::try_from(pod_images.len()).unwrap_or(i64::MAX));
        Some(Box::new(ImageLocalityScorer { snapshot, images, max }))
    }
}

impl NodeScore for ImageLocalityScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        // Even a node with all images would score zero, so the nodes' image lists need not be read.
        let total = self.images.iter().map(|(_, size)| (*size).max(0)).fold(0, i64::saturating_add);
        if total <= MIN_THRESHOLD {
            scores.fill(0);
            return;
        }

        for (node, score) in nodes.iter().zip(scores) {
            let Some(info) = self.snapshot.view(*node).info() else { continue };
            let present = self.images.iter().filter(|(image, _)| info.images.contains_key(*image));
            let sum = present.map(|(_, size)| size).sum::<i64>().clamp(MIN_THRESHOLD, self.max);
            *score = MAX_NODE_SCORE * (sum - MIN_THRESHOLD) / (self.max - MIN_THRESHOLD);
        }
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}
