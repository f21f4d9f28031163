//! Lists PersistentVolumes with the location of their data, and moves local ones between nodes.

mod driver;
mod info;
pub(crate) mod path_update;
mod plan;
mod request;
pub(crate) mod stored;
#[cfg(test)]
mod tests;

pub use info::VolumeInfo;
pub(crate) use info::{HOSTNAME, is_built_in, is_sized, pinned_host};
pub use request::{VolumeMove, VolumeSelection};
