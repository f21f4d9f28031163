//! Asymmetric keys that sign and verify JSON Web Tokens. Algorithms have their `alg` names from RFC 7518 and
//! RFC 8037.
//!
//! This module does not parse tokens or check claims, and the caller decides which algorithms to allow.

mod integer;
mod signing_key;
mod verifying_key;

pub use signing_key::SigningKey;
pub use verifying_key::{EcdsaCurve, VerifyingKey};
