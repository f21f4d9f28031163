//! The controllers of identities, credentials and roles.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `serviceaccount` | each namespace's default ServiceAccount and root CA ConfigMap |
//! | `serviceaccounttoken` | token Secrets, and the cleanup of unused ones |
//! | `bootstraptoken` | signing `cluster-info`, and deleting expired bootstrap tokens |
//! | `certificates` | CSRs, PodCertificateRequests and the API server's ClusterTrustBundle |
//! | `clusterroleaggregation` | aggregated ClusterRoles |

pub(crate) mod bootstraptoken;
pub mod certificates;
pub(crate) mod clusterroleaggregation;
pub(crate) mod serviceaccount;
pub(crate) mod serviceaccounttoken;
