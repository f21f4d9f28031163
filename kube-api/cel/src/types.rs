//! CEL types, with the maximum sizes of their values for cost estimation.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::schema::RESERVED;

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
    Type,
    List(Arc<Type>, ListType),
    Map(Arc<[Type; 2]>),
    Optional(Arc<Type>),
    ObjectType(Arc<ObjectType>),
    /// An opaque library type, such as `kubernetes.Quantity`.
    Opaque(&'static str),
    /// The type of a struct literal, such as `Object.spec`.
    Struct(Arc<str>),
    /// A type parameter in a function signature, by index.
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
        let escaped = || RESERVED.contains(&name).then(|| self.fields.get(&format!("__{name}__")))?;
        self.fields.get(name).or_else(escaped)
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
        let max_size = match kind {
            CelTypeKind::Bool
            | CelTypeKind::Int
            | CelTypeKind::Uint
            | CelTypeKind::Double
            | CelTypeKind::Duration
            | CelTypeKind::Timestamp
            | CelTypeKind::Type => 1,
            CelTypeKind::Optional(ref ty) => ty.max_size,
            CelTypeKind::ObjectType(_) => 0,
            _ => UNKNOWN_SIZE,
        };
        Self { kind, max_size }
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
        Self::new(CelTypeKind::Map(Arc::new([Self::text().with_max_size(0), ty])))
    }

    /// CEL's optional type.
    #[must_use]
    pub fn optional(ty: Self) -> Self {
        Self::new(CelTypeKind::Optional(Arc::new(ty)))
    }

    /// An object type with exactly these fields.
    #[must_use]
    pub fn object<'f>(name: &str, fields: impl IntoIterator<Item = (&'f str, Self)>) -> Self {
        let field = |(name, ty): (&str, Self)| (name.to_owned(), FieldDecl { name: name.to_owned(), ty });
        let fields = fields.into_iter().map(field).collect();
        Self::new(CelTypeKind::ObjectType(Arc::new(ObjectType { name: name.to_owned(), fields })))
    }

    /// The type of the `authorizer` variable.
    #[must_use]
    pub fn authorizer() -> Self {
        Self::new(CelTypeKind::Opaque(crate::signatures::AUTHORIZER))
    }

    /// The type of an authorizer resource check that lacks only the verb.
    #[must_use]
    pub fn resource_check() -> Self {
        Self::new(CelTypeKind::Opaque(crate::signatures::RESOURCE))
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
        matches!(self.kind, CelTypeKind::Dyn | CelTypeKind::Error)
    }

    /// Subtracts the type's nodes from `limit`; `None` if it has more. A long name counts as several nodes.
    pub(crate) fn subtract_nodes(&self, limit: usize) -> Option<usize> {
        let limit = limit.checked_sub(1)?;
        match &self.kind {
            CelTypeKind::List(inner, _) | CelTypeKind::Optional(inner) => inner.subtract_nodes(limit),
            CelTypeKind::Map(parts) => parts[1].subtract_nodes(parts[0].subtract_nodes(limit)?),
            CelTypeKind::Struct(name) => limit.checked_sub(name.len() / 8),
            _ => Some(limit),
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

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.kind {
            CelTypeKind::Dyn => "dyn",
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
            CelTypeKind::Type => "type",
            CelTypeKind::Opaque(name) => name,
            CelTypeKind::Struct(name) => name,
            CelTypeKind::ObjectType(object) => &object.name,
            CelTypeKind::Param(_) => "dyn",
            CelTypeKind::List(ty, _) => return write!(f, "list({ty})"),
            CelTypeKind::Optional(ty) => return write!(f, "optional_type({ty})"),
            CelTypeKind::Map(ty) => return write!(f, "map({}, {})", ty[0], ty[1]),
        })
    }
}
