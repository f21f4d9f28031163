//! Which namespace owns a host on the sockets that all Ingresses and Gateways share.
//!
//! Of the names that match a host the most specific one counts, and it belongs to the oldest object that names it. The owner's rules
//! come first, so a newer object gets only the requests that they do not match. Wildcards, rules without a host and certificates of
//! other namespaces do not apply.

mod claim;
mod conflicts;
mod owners;
#[cfg(test)]
mod tests;

pub(crate) use claim::{Api, Certificate, Claim, Claimant, ingress_claims};
pub(crate) use owners::{Candidate, Namespaces, Owners};
