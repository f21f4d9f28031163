//! CEL types, and their conversion from OpenAPI schemas.
//!
//! - `type_names`: the names of the library types
//! - `escape`: property names as identifiers
//! - `types`: the types, with size estimates
//! - `schema`: types from structural schemas

pub(crate) mod escape;
pub(crate) mod schema;
pub(crate) mod type_names;
pub(crate) mod types;
