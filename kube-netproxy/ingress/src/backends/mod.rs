//! Resolves Services and host names to the endpoints that a namespace may reach.
//!
//! `backend`, `named` and `external_name` use each other because the type is recursive: the backend of an
//! `ExternalName` Service holds the backend that its name last resolved to.
//!
//! | module | purpose |
//! |---|---|
//! | `policy_check` | the seam that explains why NetworkPolicies reject the proxy |
//! | `namespace_permits`, `resolver` | each namespace's share of blocking threads, and resolving host names with it |
//! | `destinations` | restrictions on the addresses that a namespace can make the proxy connect to |
//! | `lookups` | the lookups that resolving needs |
//! | `retry`, `validation` | a backend's retry policy, and the requirements on its certificates |
//! | `backend` | the endpoints behind one port of a Service, in round-robin order |
//! | `named`, `external_name` | destinations that are named by their host |

pub(crate) mod backend;
pub(crate) mod destinations;
pub(crate) mod external_name;
pub(crate) mod lookups;
pub(crate) mod named;
pub(crate) mod namespace_permits;
pub(crate) mod policy_check;
pub(crate) mod resolver;
pub(crate) mod retry;
pub(crate) mod validation;
