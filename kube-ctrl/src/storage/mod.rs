//! The controllers that provision, bind, attach and protect volumes.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `localpath` | a provisioner whose volumes are directories on a node |
//! | `persistentvolume` | binding PVCs to PVs, and reclaiming released PVs |
//! | `ephemeralvolume` | PVCs for generic ephemeral volumes |
//! | `attachdetach` | attaching and detaching CSI volumes |
//! | `volumeexpansion` | PVC expansion |
//! | `volumeprotection` | storage object in use protection |
//! | `selinuxwarning` | warnings about pods whose SELinux labels conflict on a volume |

pub(crate) mod attachdetach;
pub(crate) mod ephemeralvolume;
pub mod localpath;
pub(crate) mod persistentvolume;
pub(crate) mod selinuxwarning;
pub(crate) mod volumeexpansion;
pub(crate) mod volumeprotection;
