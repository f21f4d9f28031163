//! Turns a CRD into kinds: one for each served version, with rules that apply the CRD's schema.

pub mod crd_kinds;
mod custom_converter;
mod from_crd;
mod none_converter;
mod rules;
