//! Pure functions that read Kubernetes objects, for controllers of more than one subject.
//!
//! Nothing here sends a request or builds an action.
//!
//! A module uses only those before it.
//!
//! | module | purpose |
//! |---|---|
//! | `metadata` | annotations of any object |
//! | `label_index` | label selectors, and informer indexes for them |
//! | `pods` | the trimmed pod type of the shared cache; a pod's phase, conditions and node |
//! | `nodes` | a node's conditions, taints and zone |
//! | `services` | a Service's load balancer status |
//! | `storage` | PVCs, PVs and StorageClasses, and the PVCs of a pod |

pub(crate) mod label_index;
pub(crate) mod metadata;
pub(crate) mod nodes;
pub(crate) mod pods;
pub(crate) mod services;
pub(crate) mod storage;
