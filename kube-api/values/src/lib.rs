//! Logic shared by all Kubernetes components: quantities, names, selectors, taints, pod requests and quota usage.
//!
//! Pure functions over JSON objects, with no clock, client or Kubernetes API types. Objects are not validated here: a
//! malformed field is treated as absent.
//!
//! ```
//! use kube_api_values::quota;
//! use serde_json::json;
//!
//! let pod = json!({"spec": {"containers": [{"resources": {"requests": {"cpu": "250m"}}}]}});
//! let usage = quota::usage("", "pods", &pod);
//! assert_eq!(usage["requests.cpu"].to_string(), "250m");
//! assert_eq!(usage["pods"].to_string(), "1");
//! ```
//!
//! # Start here
//! | module | purpose |
//! |---|---|
//! | [`quantity`] | quantities such as `500m` and `1Gi`: parsing, comparison and canonical form |
//! | [`names`] | validation of object names, label keys and label values |
//! | [`selector`] | label and field selectors: parsing and matching |
//! | [`taint`] | matching of tolerations |
//! | [`totals`] | a pod's resources, totalled over its containers |
//! | [`quota`] | an object's `ResourceQuota` usage, and whether the quota applies to it |
//!
//! `quota` builds on `totals`, and that on `quantity`. For our own components, `cron` parses a CronJob's schedule,
//! `eviction` applies PodDisruptionBudgets, and `quote` quotes strings as Go does.

pub mod names;
pub mod quantity;
pub mod quota;
pub mod selector;
pub mod taint;
pub mod totals;

// Not a public API: only for the crates that are released together with this one.
#[doc(hidden)]
pub mod cron;
#[doc(hidden)]
pub mod eviction;
#[doc(hidden)]
pub mod quote;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
