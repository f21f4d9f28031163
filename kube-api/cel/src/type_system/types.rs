//! CEL types, with the maximum sizes of their values for cost estimation.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::type_system::escape::RESERVED;
use crate::type_system::type_names::{AUTHORIZER, DURATION, RESOURCE, TIMESTAMP};

/// The maximum size of a value whose size is unbounded or unknown.
pub(crate) const UNKNOWN_SIZE: u64 = u64::MAX;

/// The type of a variable or of an expression.
#[derive(Debug, Clone)]
pub struct Type {
    pub(crate) kind: CelTypeKind,
    /// The maximum number of elements, characters or bytes in a value of this type.
    pub(crate) max_size: u64,
}

#[derive(Debug, Clone)]
pub(crate) enum CelTypeKind {
    /// Any type; checked only at evaluation.
    Dyn,
    /// Like `Dyn`, but a type of its own where two must be identical.
    Any,
    /// The type of an expression with a type error, so that the error is reported only once.
    Error,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Duration,
    Timestamp,
    /// The type of type values, such as the result of `type(x)`.
    Type(Arc<Type>),
    List(Arc<Type>, ListType),
    Map(MapType),
    Optional(Arc<Type>),
    ObjectType(Arc<ObjectType>),
    /// An opaque library type, such as `kubernetes.Quantity`.
    Opaque(&'static str),
    /// The type of a struct literal, such as `Object.spec`.
    Struct(Arc<str>),
    /// A signature's type parameter, or a type variable, by index.
    Param(usize),
}

/// A list's `x-kubernetes-list-type`, which determines how its elements are identified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ListType {
    /// Elements are identified by position.
    Atomic,
    /// Elements are identified by value.
    Set,
    /// Elements are identified by these key fields (`x-kubernetes-list-map-keys`).
    Map(Arc<[String]>),
}

/// The types of a map's keys and values. They are an array so that [`Type::parameters`] can return a slice.
#[derive(Debug, Clone)]
pub(crate) struct MapType(Arc<[Type; 2]>);

impl MapType {
    fn new(key: Type, value: Type) -> Self {
        Self(Arc::new([key, value]))
    }

    pub(crate) fn key(&self) -> &Type {
        &self.0[0]
    }

    pub(crate) fn value(&self) -> &Type {
        &self.0[1]
    }
}

/// An object type with declared fields.
#[derive(Debug, Default)]
pub(crate) struct ObjectType {
    pub(crate) name: String,
    /// The fields, keyed by their escaped CEL name.
    pub(crate) fields: BTreeMap<String, FieldDecl>,
}

impl ObjectType {
    /// Looks up a field by its CEL name. A reserved word needs no escaping after a dot: `self.namespace` is
    /// `self.__namespace__`.
    pub(crate) fn field(&self, name: &str) -> Option<&FieldDecl> {
        match self.fields.get(name) {
            None if RESERVED.contains(&name) => self.fields.get(&format!("__{name}__")),
            found => found,
        }
    }
}

#[derive(Debug)]
pub(crate) struct FieldDecl {
    /// The JSON property name.
    pub(crate) name: String,
    pub(crate) ty: Type,
}

impl Type {
    pub(crate) fn new(kind: CelTypeKind) -> Self {
        Self { kind, max_size: UNKNOWN_SIZE }
    }

    pub(crate) fn with_max_size(self, max_size: u64) -> Self {
        Self { max_size, ..self }
    }

    /// CEL's `dyn`: any type, checked only at evaluation.
    #[doc(alias = "dyn")]
    #[must_use]
    pub fn dynamic() -> Self {
        Self::new(CelTypeKind::Dyn)
    }

    /// CEL's `string`.
    #[doc(alias = "string")]
    #[must_use]
    pub fn text() -> Self {
        Self::new(CelTypeKind::Text)
    }

    /// CEL's `int`.
    #[must_use]
    pub fn int() -> Self {
        Self::new(CelTypeKind::Int)
    }

    /// CEL's `bool`.
    #[must_use]
    pub fn bool() -> Self {
        Self::new(CelTypeKind::Bool)
    }

    /// CEL's timestamp type.
    #[must_use]
    pub fn timestamp() -> Self {
        Self::new(CelTypeKind::Timestamp)
    }

    /// A list type with the given element type.
    #[must_use]
    pub fn list(ty: Self) -> Self {
        Self::new(CelTypeKind::List(Arc::new(ty), ListType::Atomic))
    }

    /// A map type from strings to the given value type. No schema can limit the length of keys, so cost
    /// estimates count them as empty, as upstream's do.
    #[must_use]
    pub fn map(ty: Self) -> Self {
        Self::map_of(Self::text().with_max_size(0), ty)
    }

    pub(crate) fn map_of(key: Self, value: Self) -> Self {
        Self::new(CelTypeKind::Map(MapType::new(key, value)))
    }

    /// CEL's optional type.
    #[must_use]
    pub fn optional(ty: Self) -> Self {
        Self::new(CelTypeKind::Optional(Arc::new(ty)))
    }

    /// An object type with exactly these fields.
    #[must_use]
    pub fn object<'f>(name: &str, fields: impl IntoIterator<Item = (&'f str, Self)>) -> Self {
        let fields = fields
            .into_iter()
            .map(|(name, ty)| (name.to_owned(), FieldDecl { name: name.to_owned(), ty }))
            .collect();
        Self::new(CelTypeKind::ObjectType(Arc::new(ObjectType { name: name.to_owned(), fields })))
            .with_max_size(0)
    }

    /// The type of the `authorizer` variable.
    #[must_use]
    pub fn authorizer() -> Self {
        Self::new(CelTypeKind::Opaque(AUTHORIZER))
    }

    /// The type of an authorizer resource check that lacks only the verb.
    #[must_use]
    pub fn resource_check() -> Self {
        Self::new(CelTypeKind::Opaque(RESOURCE))
    }

    /// Whether this is `bool`.
    #[must_use]
    pub fn is_bool(&self) -> bool {
        matches!(self.kind, CelTypeKind::Bool)
    }

    /// Whether this is `string`.
    #[must_use]
    pub fn is_text(&self) -> bool {
        matches!(self.kind, CelTypeKind::Text)
    }

    /// Whether this is `dyn`.
    #[must_use]
    pub fn is_dynamic(&self) -> bool {
        matches!(self.kind, CelTypeKind::Dyn | CelTypeKind::Any | CelTypeKind::Error)
    }

    /// Returns the types in the parentheses of `list(…)`, `map(…)`, `optional_type(…)` and `type(…)`.
    pub(crate) fn parameters(&self) -> &[Self] {
        match &self.kind {
            CelTypeKind::List(inner, _) | CelTypeKind::Optional(inner) | CelTypeKind::Type(inner) => {
                std::slice::from_ref(inner)
            }
            CelTypeKind::Map(MapType(parts)) => parts.as_slice(),
            _ => &[],
        }
    }

    pub(crate) fn map_parameters(&self, mut replace: impl FnMut(&Self) -> Self) -> Self {
        let kind = match &self.kind {
            CelTypeKind::List(inner, list_type) => {
                CelTypeKind::List(replace(inner).into(), list_type.clone())
            }
            CelTypeKind::Optional(inner) => CelTypeKind::Optional(replace(inner).into()),
            CelTypeKind::Type(inner) => CelTypeKind::Type(replace(inner).into()),
            CelTypeKind::Map(map) => CelTypeKind::Map(MapType::new(replace(map.key()), replace(map.value()))),
            other => other.clone(),
        };
        Self { kind, max_size: self.max_size }
    }

    /// Returns the name in the checker's messages, without the parameters.
    fn name(&self) -> &str {
        match &self.kind {
            CelTypeKind::Dyn | CelTypeKind::Param(_) => "dyn",
            CelTypeKind::Any => "any",
            CelTypeKind::Error => "!error!",
            CelTypeKind::Null => "null",
            CelTypeKind::Bool => "bool",
            CelTypeKind::Int => "int",
            CelTypeKind::Uint => "uint",
            CelTypeKind::Double => "double",
            CelTypeKind::Text => "string",
            CelTypeKind::Bytes => "bytes",
            CelTypeKind::Duration => "duration",
            CelTypeKind::Timestamp => "timestamp",
            CelTypeKind::Type(_) => "type",
            CelTypeKind::List(..) => "list",
            CelTypeKind::Optional(_) => "optional_type",
            CelTypeKind::Map(_) => "map",
            CelTypeKind::Opaque(name) => name,
            CelTypeKind::Struct(name) => name,
            CelTypeKind::ObjectType(object) => &object.name,
        }
    }

    /// Returns the name that `type()` gives, without the parameters.
    pub(crate) fn runtime_name(&self) -> &str {
        match &self.kind {
            CelTypeKind::Any => "google.protobuf.Any",
            CelTypeKind::Null => "null_type",
            CelTypeKind::Duration => DURATION,
            CelTypeKind::Timestamp => TIMESTAMP,
            _ => self.name(),
        }
    }

    /// Returns the inner type and `true` for an optional type; otherwise the type itself and `false`.
    pub(crate) fn unwrap_optional(&self) -> (&Self, bool) {
        match &self.kind {
            CelTypeKind::Optional(inner) => (inner, true),
            _ => (self, false),
        }
    }
}

/// The alternate form, `{:#}`, has the names of run time, such as `google.protobuf.Duration`.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if f.alternate() { self.runtime_name() } else { self.name() })?;
        for (index, parameter) in self.parameters().iter().enumerate() {
            f.write_str(if index == 0 { "(" } else { ", " })?;
            fmt::Display::fmt(parameter, f)?;
        }
        f.write_str(if self.parameters().is_empty() { "" } else { ")" })
    }
}
