//! The defaults that an API server gives a new object, as far as scheduling depends on them.

mod metadata;
mod pod_spec;

pub(crate) use metadata::{default_name, default_namespaced_name, is_stored, is_unset, require_name};
pub(crate) use pod_spec::{add_missing, containers_mut, default_pod_spec};
