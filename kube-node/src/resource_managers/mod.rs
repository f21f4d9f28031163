//! The CPU, memory and topology managers, which pin Guaranteed pods to CPUs and NUMA nodes.
//!
//! A pod gets its assignments at admission and keeps them until it has terminated. They are checkpointed in
//! the kubelet's root directory. All other containers run on the shared pool, which follows the assignments.
//!
//! Allocation is pure: `plan` places a pod on the `layout` of a `topology`, with `hints` to choose NUMA nodes,
//! `cpu` to pick CPUs and `memory` to account for memory. `manager` holds the assignments, `admission` makes
//! them, and `reconciler` applies them to running containers. `policies` is the configuration, and `resize`
//! has the in-place resizes that it rules out.

mod admission;
mod cpu;
mod cpu_set;
mod hints;
mod layout;
mod manager;
mod memory;
mod node_set;
mod plan;
mod policies;
mod reconciler;
mod resize;
#[cfg(test)]
pub(crate) mod tests;
mod topology;

pub(crate) use admission::{admit, pin_container};
pub(crate) use cpu_set::{format_list, parse_list};
pub(crate) use hints::Units;
pub(crate) use manager::ResourceManager;
pub(crate) use memory::MemoryBlock;
pub(crate) use node_set::NodeSet;
pub(crate) use plan::DeviceInventory;
pub use policies::{
    CpuManagerPolicy, MemoryManagerPolicy, MemoryReservationPolicy, ResourcePolicies, SwapBehavior,
    TopologyManagerPolicy, TopologyManagerScope,
};
pub(crate) use reconciler::run_reconciler;
pub(crate) use resize::infeasible_resize;
