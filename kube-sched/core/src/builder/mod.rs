//! Builders of pods and nodes, for programs that have no manifests.

mod node;
mod pod;

pub use node::NodeBuilder;
pub use pod::PodBuilder;
