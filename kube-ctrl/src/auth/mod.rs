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

pub mod bootstraptoken;
pub mod certificates;
pub mod clusterroleaggregation;
pub mod serviceaccount;
pub mod serviceaccounttoken;
