//! Verifies that a pod has the credentials for an image that is already on the node.

mod pulls;
mod records;

pub(crate) use pulls::ImagePullManager;
pub(crate) use records::CredentialFingerprint;
