//! Restores a namespace into a running cluster, through its API.
//!
//! Dependents are created before their owners, and get their `ownerReferences` afterwards. The other order would let a
//! running controller generate a new Secret, PVC or ReplicaSet in the place of the saved one.
//!
//! | module | purpose |
//! |---|---|
//! | `driver` | [`NamespaceRestore`]: waits, observes, plans and executes |
//! | `facts`, `observe` | the state of the cluster, and the requests that read it |
//! | `plan` | the steps, from the saved objects and the facts |
//! | `kind`, `source`, `selection`, `order` | which objects are restored, and when |
//! | `sanitize`, `pod`, `status`, `rename`, `limits`, `version` | the form in which an object is written |
//! | `volumes` | where a PVC's data is |
//! | `ownership` | owners, field managers, and the mark of an unfinished object |
//! | `executor`, `report` | the writes, and their outcome |

mod driver;
mod executor;
mod facts;
mod kind;
mod limits;
mod observe;
mod order;
mod ownership;
mod plan;
mod pod;
mod rename;
mod report;
mod sanitize;
mod selection;
mod source;
mod status;
#[cfg(test)]
mod tests;
mod version;
mod volumes;

pub use driver::NamespaceRestore;
pub use report::{NamespaceRestoreProgress, NamespaceRestoreReport};
