//! The typed objects that diagnoses read.
//!
//! JSON from the API server is decoded once, into an [`Object`]. Most kinds are k8s-openapi's types, with the
//! accessors of this module's traits. The others have types of their own:
//!
//! | type | reason |
//! |---|---|
//! | [`Workload`] | one diagnosis serves five kinds |
//! | [`RedactedSecret`] | no finding may quote a Secret's value |
//! | [`gateway_api`] | k8s-openapi has no types for it |
//! | [`GenericObject`] | the kind is unknown, or its fields do not matter |

mod accessors;
mod condition;
mod decode;
pub(crate) mod gateway_api;
mod generic;
mod metadata;
mod secret;
mod selector;
mod workload;

pub(crate) use accessors::{
    EventExt, PodExt, ServiceExt, SpecAndStatus, count, explanation, is_before, quantity, timestamp,
};
pub(crate) use condition::{Condition, Conditions};
pub(crate) use decode::{DecodeError, Object, TypedObject, api_group, decode_typed};
pub(crate) use generic::GenericObject;
pub(crate) use metadata::{Labels, Metadata};
pub(crate) use secret::RedactedSecret;
pub(crate) use selector::{SelectsPods, format_label_selector, format_labels};
pub(crate) use workload::Workload;
