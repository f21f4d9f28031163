//! Turns a CRD into kinds: one for each served version, with a strategy that applies the CRD's schema.

pub mod crd_kinds;
mod custom_converter;
mod from_crd;
mod none_converter;
mod strategy;
