//! The types that make up a schema.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::parse;
use super::zero::ZeroValuePolicy;
use crate::Level;
use crate::pointer::map_key;

/// The type of a value in a schema.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Type {
    /// A string.
    String,
    /// Base64-encoded bytes.
    Bytes,
    /// An RFC 3339 timestamp with second precision.
    Time,
    /// An RFC 3339 timestamp with microsecond precision.
    MicroTime,
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    /// A floating-point number.
    Number,
    /// A resource quantity, kept in canonical form.
    Quantity,
    /// An integer or a string.
    IntOrString,
    /// A free-form object whose fields are not checked.
    Object,
    /// Any JSON value.
    Any,
    /// A list.
    List(Box<Schema>),
    /// A map with string keys.
    Map(Box<Schema>),
    /// A struct with known fields.
    Struct(SchemaRef),
}

/// How a list's elements are identified when changes from several writers are merged (`x-kubernetes-list-type`).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ListType {
    /// The list is replaced as a whole.
    Atomic,
    /// A set of unique scalars.
    Set,
    /// Objects that are identified by these key fields.
    Map(Vec<String>),
}

/// How strategic merge patch treats a field (`x-kubernetes-patch-strategy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PatchStrategy {
    /// Lists are merged by merge key, or as a union for scalars.
    pub merge: bool,
    /// Keys the patch does not list in `$retainKeys` are removed.
    pub retain_keys: bool,
    /// The field is replaced as a whole.
    pub replace: bool,
}

/// One node of a schema: the type of a value and how it is merged.
#[derive(Debug, Clone)]
pub struct Schema {
    /// The value's type.
    pub ty: Type,
    /// The default that OpenAPI publishes. `{}`, `""` and `0` mark fields that Go always serializes.
    pub default: Option<Value>,
    /// The list type for merging. `None` means atomic.
    pub list_type: Option<ListType>,
    /// Whether the map or struct is replaced as a whole (`x-kubernetes-map-type: atomic`).
    pub atomic: bool,
    /// The strategy for strategic merge patch.
    pub patch: PatchStrategy,
    /// The field that identifies list elements in a strategic merge patch.
    pub merge_key: Option<String>,
}

impl Schema {
    /// Creates a schema of the given type, with no default or merge settings.
    pub fn of(ty: Type) -> Self {
        Self {
            ty,
            default: None,
            list_type: None,
            atomic: false,
            patch: PatchStrategy::default(),
            merge_key: None,
        }
    }

    /// Returns the definition if this schema is a struct.
    pub fn as_struct(&self) -> Option<&Definition> {
        match &self.ty {
            Type::Struct(definition) => Some(definition.get()),
            _ => None,
        }
    }
}

/// A named property of a struct.
#[derive(Debug, Clone)]
pub struct Property {
    /// The property's JSON name.
    pub name: String,
    /// Whether OpenAPI lists the property as required.
    pub required: bool,
    /// The property's schema.
    pub schema: Schema,
}

/// An object type, as listed in `x-kubernetes-group-version-kind`.
#[derive(Debug, Clone)]
pub struct GroupVersionKind {
    /// The API group, which is empty for the core group.
    pub group: String,
    /// The API version within the group, such as `v1`.
    pub version: String,
    /// The kind, such as `Pod`.
    pub kind: String,
}

/// A named schema: a struct, or a named scalar such as `Time` or `Quantity`.
#[derive(Debug, Clone)]
pub struct Definition {
    /// The full name: `io.k8s.api.core.v1.Pod`.
    pub name: String,
    /// The object types that this definition describes.
    pub kinds: Vec<GroupVersionKind>,
    /// The properties, sorted by name. Empty for a scalar or for a struct without fields.
    pub properties: Vec<Property>,
    /// How an absent or zero value of each property is serialized, in the order of `properties`.
    pub zeros: Vec<ZeroValuePolicy>,
    /// The underlying type, for definitions that are not structs.
    pub scalar: Option<Type>,
    /// Whether the struct is replaced as a whole.
    pub atomic: bool,
    /// `x-kubernetes-unions`, as published.
    pub unions: Vec<Value>,
    /// Whether unknown fields are preserved rather than pruned.
    pub preserve_unknown: bool,
    /// The line of this definition in the descriptions file.
    pub line: Option<usize>,
    /// The Kubernetes version that this definition belongs to. The default version if it is not built in.
    pub level: Level,
}

impl Definition {
    /// Returns the property with the given name.
    pub fn property(&self, name: &str) -> Option<&Property> {
        self.field(name).map(|(property, _)| property)
    }

    /// Returns the property with the given name, and its zero-value handling.
    pub(super) fn field(&self, name: &str) -> Option<(&Property, ZeroValuePolicy)> {
        let at = self.properties.binary_search_by(|p| map_key(&p.name).cmp(map_key(name))).ok()?;
        Some((self.properties.get(at)?, self.zero_policy(at)))
    }

    /// Returns how an absent or zero value of the property at index `at` is serialized.
    pub(super) fn zero_policy(&self, at: usize) -> ZeroValuePolicy {
        self.zero_policies().get(at).copied().unwrap_or(ZeroValuePolicy::Kept)
    }

    /// Returns the policy of each property, or none if properties were added or removed, as in a modified
    /// clone of a definition. Zero values are then kept.
    pub(super) fn zero_policies(&self) -> &[ZeroValuePolicy] {
        if self.zeros.len() == self.properties.len() { &self.zeros } else { &[] }
    }

    /// The Go type name that error messages use: `DeploymentSpec`.
    pub fn short_name(&self) -> &str {
        self.name.rsplit('.').next().unwrap_or(&self.name)
    }

    /// The Go type with its package: `v1.DeploymentSpec`.
    pub fn go_type(&self) -> String {
        let mut parts = self.name.rsplit('.');
        let name = parts.next().unwrap_or_default();
        let package = parts.next().unwrap_or_default();
        format!("{package}.{name}")
    }
}

/// A reference to a definition, which is parsed on first use. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SchemaRef(DefinitionSource);

#[derive(Debug, Clone)]
enum DefinitionSource {
    Builtin(&'static LazyDefinition),
    Owned(Arc<Definition>),
}

/// The source text of a built-in definition, and its lazily parsed form.
#[derive(Debug)]
pub(super) struct LazyDefinition {
    pub(super) level: Level,
    pub(super) name: &'static str,
    pub(super) body: &'static str,
    pub(super) line: usize,
    pub(super) parsed: OnceLock<Definition>,
}

impl SchemaRef {
    /// Wraps a definition that is not built in.
    pub fn new(definition: Definition) -> Self {
        Self(DefinitionSource::Owned(Arc::new(definition)))
    }

    pub(super) fn builtin(slot: &'static LazyDefinition) -> Self {
        Self(DefinitionSource::Builtin(slot))
    }

    /// Whether this is one of upstream's definitions.
    pub fn is_builtin(&self) -> bool {
        matches!(self.0, DefinitionSource::Builtin(_))
    }

    /// Returns the definition, parsing it on first use.
    pub fn get(&self) -> &Definition {
        match &self.0 {
            DefinitionSource::Builtin(slot) => slot.parsed.get_or_init(|| parse::parse_definition(slot)),
            DefinitionSource::Owned(definition) => definition,
        }
    }
}

impl std::ops::Deref for SchemaRef {
    type Target = Definition;

    fn deref(&self) -> &Definition {
        self.get()
    }
}
