//! Items for this project's other crates. They are not API, and may change in any release.

#[cfg(feature = "embedded")]
pub use kube_node_runtime::{embedded::image_store, image, network, shim};

pub use crate::adapter::cni::{chain::ChainedNetwork, runtime_dirs::RuntimeDirs};
pub use crate::api::server::host_pages::{HostPages, with_host_pages};
pub use crate::config::settings::settings_yaml_error;
pub use crate::identity::cluster_info::{ClusterInfo, DiscoveryError};
pub use crate::identity::{hash::KeyHash, token::BootstrapToken};
pub use crate::node::VOLUMES_FILL_DISK;
pub use crate::storage::volumes::{TRASH_RETENTION, VolumeGuard, with_volume_guard};
