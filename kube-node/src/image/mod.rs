//! Image names, credential providers and the verification of pull credentials, and with the feature `embedded` the image store of the embedded runtime.

pub(crate) mod provider;
mod pulls;
mod records;
mod verification;

#[cfg(feature = "embedded")]
pub use kube_node_runtime::image::{
    Image, ImageConfig, ImageFile, ImageStore, ImportFolder, RegistryAccess, Source, program_files,
};
pub use kube_node_seam::image_name::normalize;
pub use kube_node_seam::progress::Progress;
pub use provider::CredentialProviders;
pub(crate) use pulls::Pulls;
pub(crate) use records::Fingerprint;
pub use verification::VerificationPolicy;
