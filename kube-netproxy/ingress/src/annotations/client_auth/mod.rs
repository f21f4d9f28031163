//! Authentication by client certificate (`auth-tls-*`).
//!
//! The TLS handshake only requests a certificate and checks that the client has its key. Each request is then
//! verified against the CA of its own rule. Verifying in the handshake would not do: it knows neither the path nor
//! the `Host`, and a connection outlives a change of the CA.

mod handshake;
mod policy;
mod read;

pub(crate) use handshake::CertificateRequest;
pub(crate) use policy::{ClientAuth, ClientIdentity};
pub(crate) use read::{ANNOTATIONS, ClientCaLookup, ca_secret, differing_annotation, is_unset};
