//! The CPU, memory and topology managers, which pin Guaranteed pods to CPUs and NUMA nodes.
//!
//! A pod gets its assignments at admission and keeps them until it has terminated. They are checkpointed in
//! the kubelet's root directory. All other containers run on the shared pool, which follows the assignments.
//!
//! Allocation is pure: `plan` places a pod on the machine's `layout`, with `hints` to choose NUMA nodes, `cpu` to
//! pick CPUs and `memory` to account for memory. `manager` holds the assignments, and `resize` has the in-place
//! resizes that the policies rule out. The container manager makes the assignments and applies them.

mod cpu;
mod hints;
mod layout;
mod manager;
mod memory;
mod plan;
mod resize;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use hints::Units;
pub(crate) use manager::{NO_CPU_QUOTA, ResourceManager};
pub(crate) use memory::MemoryBlock;
pub(crate) use plan::{DeviceInventory, PodPlan, Rejection, needs_assignment};
pub(crate) use resize::infeasible_resize;
