//! Internal crate: use `kube-api` instead.
//! Parses regular expressions, YAML, JSON, base64, durations and URL escapes the way Kubernetes' Go libraries do.
//!
//! Manifests, CRDs and configuration files are written against Go's behaviour, and Rust's usual crates differ from it in
//! details that change their meaning. The crate writes no YAML. Go's rules for certificates are in
//! `kube-api-dial`.
//!
//! ```
//! use kube_api_compat::{regexp::Regex, yaml};
//!
//! assert!(!Regex::new(r"^\w+$")?.is_match("größe"));
//! assert_eq!(yaml::from_str::<Vec<u32>>("[0400, 1_000]")?, [256, 1000]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Start here
//! | module | counterpart in Go |
//! |---|---|
//! | [`regexp`] | `regexp` |
//! | [`yaml`] | `sigs.k8s.io/yaml` |
//! | [`text`] | `BOMOverride` of `golang.org/x/text`, with which kubectl reads files |
//! | [`json`] | `null` in `encoding/json` |
//! | [`base64`] | `StdEncoding` of `encoding/base64` |
//! | [`duration`] | `time.Duration` |
//! | [`url`] | the escaping functions of `net/url` |
//!
//! For our own components, `bounded` reads files up to a limit, `file` replaces them atomically, and `zpages` renders
//! `/statusz` and `/flagz`.

pub mod base64;
pub mod duration;
pub mod json;
pub mod regexp;
pub mod text;
pub mod url;
pub mod yaml;

// Shared by the crates of this workspace, which are released together. Not a public API.
#[doc(hidden)]
pub mod bounded;
#[doc(hidden)]
pub mod file;
#[doc(hidden)]
pub mod zpages;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
