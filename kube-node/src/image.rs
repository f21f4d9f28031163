//! Where the credentials for image pulls come from, and which pods may use an image that is present.

pub use crate::config::image_verification::VerificationPolicy;
pub use crate::host::credential_provider::CredentialProviders;
