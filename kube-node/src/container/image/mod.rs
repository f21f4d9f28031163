//! Image names, credential providers and image pull credential verification. With the `embedded` feature,
//! also the embedded runtime's image store.

mod pulls;
mod records;

pub use crate::config::image_verification::VerificationPolicy;
pub use crate::host::credential_provider::CredentialProviders;
#[cfg(feature = "embedded")]
pub use kube_node_runtime::image::{
    Image, ImageConfig, ImageFile, ImageStore, ImportFolder, RegistryAccess, SharedLayers, Source,
    program_files,
};
pub use kube_node_seam::image_name::normalize;
pub use kube_node_seam::progress::Progress;
pub(crate) use pulls::ImagePullManager;
pub(crate) use records::CredentialFingerprint;
