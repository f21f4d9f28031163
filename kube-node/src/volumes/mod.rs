//! Volumes of pods, and the files that every pod has.
//!
//! A volume's directory is `<root>/pods/<uid>/volumes/kubernetes.io~<plugin>/<name>`, as upstream, so that tools that look there find it.
//!
//! # What is trusted
//! The directories down to a volume are the kubelet's, and closed to other users of the machine. What is in a volume is somebody else's, also where
//! containers cannot write today: no name, link or file type found there is believed. `folder` has the only ways to it: the kernel keeps
//! every look inside, only regular files are read, and no more of them than is expected.
//!
//! # What is applied once
//! A directory appears with its mode and its group (`fsGroup`), and volumes that have files already are given to the group as long as no container of
//! the pod has been started. What containers change later stays.

mod atomic;
mod attached;
mod backed;
mod certificate;
mod claim;
mod collect;
mod context;
mod csi_node;
mod dirs;
mod drivers;
mod exclusive;
mod expansion;
mod files;
mod filesystem;
mod host;
mod local;
mod locks;
mod manager;
mod memory;
mod mounts;
mod notes;
mod ownership;
mod persistent;
mod places;
mod plugins;
mod policy;
mod provisioned;
mod publishing;
mod sources;
mod subpath;
mod teardown;
#[cfg(test)]
mod tests;
mod token;
mod trust;
mod usage;
mod users;
mod work;

pub(crate) use attached::Attached;
pub(crate) use claim::claim_name;
pub(crate) use collect::{references, shows_pod};
pub(crate) use dirs::{PodDirs, keep_private, make as make_private};
pub(crate) use files::open_shared;
pub(crate) use locks::Locks;
pub(crate) use manager::{Mounted, VolumeManager};
pub(crate) use mounts::{container_devices, container_mounts, image_source};
pub(crate) use notes::in_use;
pub use persistent::VolumeFolders;
pub(crate) use plugins::Plugins;
pub use provisioned::LocalVolumes;
pub(crate) use usage::{of_drivers, places};
pub(crate) use work::blocking;
