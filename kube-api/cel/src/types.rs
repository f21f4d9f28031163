//! The types of expressions, and how large their values can be.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::schema::RESERVED;

/// A size of which nothing is known.
pub(crate) const UNKNOWN: u64 = u64::MAX;

/// The type of a variable or of an expression.
#[derive(Debug, Clone)]
pub struct Type {
    pub(crate) kind: Kind,
    /// The most elements, characters or bytes that a value has.
    pub(crate) most: u64,
}

#[derive(Debug, Clone)]
pub(crate) enum Kind {
    /// Anything: what it is shows when the expression is evaluated.
    Dyn,
    /// That of what is wrong, so that it is complained of once.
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
    /// That of types.
    Type,
    List(Arc<Type>, Merge),
    Map(Arc<[Type; 2]>),
    Optional(Arc<Type>),
    Object(Arc<Object>),
    /// One of a library's, by its name.
    Named(&'static str),
    /// A structure that an expression makes.
    Struct(Arc<str>),
    /// Whatever the place of this number in a signature got.
    Param(usize),
}

/// Which elements of two lists are the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Merge {
    /// Those at the same place.
    Atomic,
    /// Equal ones.
    Set,
    /// Those of which these fields are equal.
    Map(Arc<[String]>),
}

/// An object with known fields.
#[derive(Debug, Default)]
pub(crate) struct Object {
    pub(crate) name: String,
    /// By the name that expressions use.
    pub(crate) fields: BTreeMap<String, Field>,
}

impl Object {
    /// After a dot a reserved word needs no escaping: `self.namespace` is `self.__namespace__`.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        let escaped = || RESERVED.contains(&name).then(|| self.fields.get(&format!("__{name}__")))?;
        self.fields.get(name).or_else(escaped)
    }
}

#[derive(Debug)]
pub(crate) struct Field {
    /// The name in the data.
    pub(crate) name: String,
    pub(crate) of: Type,
}

impl Type {
    pub(crate) fn new(kind: Kind) -> Self {
        let most = match kind {
            Kind::Bool
            | Kind::Int
            | Kind::Uint
            | Kind::Double
            | Kind::Duration
            | Kind::Timestamp
            | Kind::Type => 1,
            Kind::Optional(ref of) => of.most,
            Kind::Object(_) => 0,
            _ => UNKNOWN,
        };
        Self { kind, most }
    }

    pub(crate) fn at_most(self, most: u64) -> Self {
        Self { most, ..self }
    }

    /// CEL's `dyn`: any type, checked only at evaluation.
    #[doc(alias = "dyn")]
    #[must_use]
    pub fn dynamic() -> Self {
        Self::new(Kind::Dyn)
    }

    /// CEL's `string`.
    #[doc(alias = "string")]
    #[must_use]
    pub fn text() -> Self {
        Self::new(Kind::Text)
    }

    /// CEL's `int`.
    #[must_use]
    pub fn int() -> Self {
        Self::new(Kind::Int)
    }

    /// CEL's `bool`.
    #[must_use]
    pub fn bool() -> Self {
        Self::new(Kind::Bool)
    }

    /// CEL's timestamp type.
    #[must_use]
    pub fn timestamp() -> Self {
        Self::new(Kind::Timestamp)
    }

    /// Lists of elements of one type.
    #[must_use]
    pub fn list(of: Self) -> Self {
        Self::new(Kind::List(Arc::new(of), Merge::Atomic))
    }

    /// Maps from strings to values of one type. No schema can limit the length of keys, so cost estimates count them as
    /// empty, as upstream's do.
    #[must_use]
    pub fn map(of: Self) -> Self {
        Self::new(Kind::Map(Arc::new([Self::text().at_most(0), of])))
    }

    /// CEL's optional type.
    #[must_use]
    pub fn optional(of: Self) -> Self {
        Self::new(Kind::Optional(Arc::new(of)))
    }

    /// Objects that have these fields and no others.
    #[must_use]
    pub fn object<'f>(name: &str, fields: impl IntoIterator<Item = (&'f str, Self)>) -> Self {
        let field = |(name, of): (&str, Self)| (name.to_owned(), Field { name: name.to_owned(), of });
        let fields = fields.into_iter().map(field).collect();
        Self::new(Kind::Object(Arc::new(Object { name: name.to_owned(), fields })))
    }

    /// The authorizer.
    #[must_use]
    pub fn authorizer() -> Self {
        Self::new(Kind::Named(crate::signatures::AUTHORIZER))
    }

    /// The type of an authorizer resource check that lacks only the verb.
    #[must_use]
    pub fn resource_check() -> Self {
        Self::new(Kind::Named(crate::signatures::RESOURCE))
    }

    /// Whether this is `bool`.
    #[must_use]
    pub fn is_bool(&self) -> bool {
        matches!(self.kind, Kind::Bool)
    }

    /// Whether this is `string`.
    #[must_use]
    pub fn is_text(&self) -> bool {
        matches!(self.kind, Kind::Text)
    }

    /// Whether this is `dyn`.
    #[must_use]
    pub fn is_dynamic(&self) -> bool {
        matches!(self.kind, Kind::Dyn | Kind::Error)
    }

    /// The type of an optional value that is there, if it is one of optional values.
    pub(crate) fn unwrapped(&self) -> (&Self, bool) {
        match &self.kind {
            Kind::Optional(inner) => (inner, true),
            _ => (self, false),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.kind {
            Kind::Dyn => "dyn",
            Kind::Error => "!error!",
            Kind::Null => "null",
            Kind::Bool => "bool",
            Kind::Int => "int",
            Kind::Uint => "uint",
            Kind::Double => "double",
            Kind::Text => "string",
            Kind::Bytes => "bytes",
            Kind::Duration => "duration",
            Kind::Timestamp => "timestamp",
            Kind::Type => "type",
            Kind::Named(name) => name,
            Kind::Struct(name) => name,
            Kind::Object(object) => &object.name,
            Kind::Param(_) => "dyn",
            Kind::List(of, _) => return write!(f, "list({of})"),
            Kind::Optional(of) => return write!(f, "optional_type({of})"),
            Kind::Map(of) => return write!(f, "map({}, {})", of[0], of[1]),
        })
    }
}
