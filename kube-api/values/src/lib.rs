//! Internal crate, without a stable API: the values and formats that all Kubernetes components read in the same way.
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
//! | [`image_reference`] | container image references: their parts and their grammar |
//! | [`taint`] | matching of tolerations |
//! | [`totals`] | a pod's resources, totalled over its containers |
//! | [`quota`] | an object's `ResourceQuota` usage, and whether the quota applies to it |
//! | [`cron`], [`eviction`] | a CronJob's schedule, and the rules of PodDisruptionBudgets |
//!
//! Manifests, CRDs and configuration files are written against Go's libraries, and Rust's usual crates differ from
//! them in details that change their meaning. These modules follow Go:
//!
//! | module | counterpart in Go |
//! |---|---|
//! | [`regexp`] | `regexp` |
//! | [`yaml`] | the reader of `sigs.k8s.io/yaml` |
//! | [`json`] | `null` in `encoding/json` |
//! | [`base64`](mod@base64) | `StdEncoding` of `encoding/base64` |
//! | [`duration`] | `time.Duration` |
//! | [`url`] | the escaping functions of `net/url` |
//! | [`quote`] | `strconv.Quote` |

pub mod base64;
pub mod cron;
pub mod duration;
pub mod eviction;
pub mod image_reference;
pub mod json;
pub mod names;
pub mod quantity;
pub mod quota;
pub mod quote;
pub mod regexp;
pub mod selector;
pub mod taint;
pub mod totals;
pub mod url;
pub mod yaml;
