//! Image names and credential providers, and with the feature `embedded` the image store of the embedded runtime.

pub(crate) mod provider;

#[cfg(feature = "embedded")]
pub use kube_node_runtime::image::{
    Image, ImageConfig, ImageFile, ImageStore, ImportFolder, RegistryAccess, Source, program_files,
};
pub use kube_node_seam::image_name::normalize;
pub use kube_node_seam::progress::Progress;
pub use provider::CredentialProviders;
