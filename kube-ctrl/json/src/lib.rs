//! Internal crate, without a stable API: the JSON encoders and decoders of common Kubernetes kinds, compiled once for
//! all clients in a program. It adds no behaviour to `serde_json`.
//!
//! ```
//! use k8s_openapi::api::core::v1::Pod;
//!
//! let pod: Pod = kube_ctrl_json::from_value(&serde_json::json!({"metadata": {"name": "web"}}))?;
//! assert_eq!(kube_ctrl_json::to_string(&pod)?, r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web"}}"#);
//! # Ok::<_, serde_json::Error>(())
//! ```
//!
//! rustc compiles a generic function in every crate that uses it, unless a dependency has the same instance:
//! - At `opt-level` 0, 1, `"s"` and `"z"`, a crate exports all its instances and reuses those of its dependencies. Such
//!   a crate gets these decoders even through `serde_json::from_str` or `kube::Api`.
//! - At 2 and 3, only `#[inline(never)]` functions are shared. Such a crate calls this one for the shared code, and
//!   `serde_json` for a copy of its own that is optimized for speed.
//!
//! | module | purpose |
//! |---|---|
//! | `codec` | the generic functions |
//! | `instances` | the kinds for which they are instantiated (feature `instances`) |

mod codec;

pub use codec::{from_str, from_value, to_string};

#[cfg(feature = "instances")]
k8s_openapi::k8s_if_ge_1_35! {
    mod instances;
    pub use instances::INSTANCES;
}

// Every crate that uses these types builds after this one, so this is the only error that a user sees.
k8s_openapi::k8s_if_le_1_34! {
    compile_error!("this version of the Kubernetes types is not supported: enable `v1_35`, `v1_36` or `v1_37` of k8s-openapi");
}
