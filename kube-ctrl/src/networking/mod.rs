//! The controllers of Services' endpoints and IP ranges. Load balancers and routes are in [`crate::cloud`].
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `backends` | the pods that back a Service, and their ports |
//! | `endpointslice`, `endpoints` | EndpointSlices and Endpoints of Services with a selector |
//! | `endpointslicemirroring` | EndpointSlices of Services without a selector |
//! | `servicecidr` | protection of ServiceCIDRs that are in use |

mod backends;
pub(crate) mod endpoints;
pub(crate) mod endpointslice;
pub(crate) mod endpointslicemirroring;
pub(crate) mod servicecidr;
