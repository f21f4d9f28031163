//! Values that every part of Kubernetes reads the same way: quantities, selectors, taints, what a pod asks for,
//! what a quota counts.
//!
//! Functions from values to values, without a clock, a client or a type of Kubernetes: objects are JSON. What
//! an object looks like is not checked here; what makes no sense counts as absent.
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
//! | module | what it is |
//! |---|---|
//! | [`quantity`] | `500m`, `1Gi`: parsing, comparison, the canonical form |
//! | [`selector`], [`taint`] | whether a requirement is met, and a taint tolerated |
//! | [`totals`] | what the containers of a pod have together |
//! | [`quota`] | what an object takes from a `ResourceQuota`, and whether the quota is about it |

pub mod quantity;
pub mod quota;
pub mod selector;
pub mod taint;
pub mod totals;
