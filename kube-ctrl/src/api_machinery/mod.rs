//! The controllers that work on resources of any kind.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `garbagecollector` | deleting objects whose owners are gone; cascading deletion |
//! | `namespace` | emptying and finalizing terminating namespaces |
//! | `resourcequota` | ResourceQuota usage |
//! | `policystatus` | type checking of ValidatingAdmissionPolicies |
//! | `storageversionmigrator` | rewriting objects with the current storage version and encryption key |

pub(crate) mod garbagecollector;
pub(crate) mod namespace;
pub(crate) mod policystatus;
pub(crate) mod resourcequota;
pub(crate) mod storageversionmigrator;
