//! CEL runtime values.

use std::cmp::Ordering;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use kube_api_values::regexp::Regex;

use crate::error::Failure;
use crate::scalars::authorizer::{AuthorizerBuilderStage, AuthorizerCheck, AuthorizerDecision};
use crate::scalars::named_format::NamedFormat;
use crate::scalars::semver::SemanticVersion;
use crate::scalars::text::Text;
use crate::scalars::timestamp::CelTimestamp;
use crate::scalars::url::Url;
use crate::type_system::type_names;
use crate::type_system::types::ListType;
use crate::values::json::{JsonList, JsonObject};
use crate::values::structure::StructValue;

/// A CEL value. Values from the caller's input are borrowed, not copied.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Value<'d> {
    /// `null`.
    Null,
    /// A `bool`.
    Bool(bool),
    /// An `int`.
    Int(i64),
    /// A `uint`.
    Uint(u64),
    /// A floating-point number.
    Double(f64),
    /// A `string`.
    #[doc(alias = "String")]
    Text(Text<'d>),
    /// Bytes.
    Bytes(Arc<[u8]>),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A timestamp.
    Timestamp(CelTimestamp),
    /// A type, by its name.
    Type(&'static str),
    /// A list created during evaluation.
    List(Arc<Vec<Value<'d>>>),
    /// A map created during evaluation.
    Map(Arc<Vec<(Value<'d>, Value<'d>)>>),
    /// A list borrowed from JSON.
    Items(JsonList<'d>),
    /// A map or object borrowed from JSON.
    Fields(JsonObject<'d>),
    /// A resource quantity in units of 10⁻⁹.
    Quantity(i128),
    /// A semantic version.
    Version(Arc<SemanticVersion>),
    /// An IP address.
    Ip(IpAddr),
    /// A CIDR.
    Cidr(IpNet),
    /// A URL.
    Url(Arc<Url>),
    /// A named string format.
    Format(NamedFormat),
    /// A precompiled regular expression literal.
    Pattern(Arc<Regex>),
    /// An optional value.
    Optional(Option<Arc<Value<'d>>>),
    /// A position in a caller-provided object.
    Foreign(&'d dyn ForeignObject, ForeignPosition),
    /// A partly built authorization check.
    Authorizer(Arc<AuthorizerCheck>, AuthorizerBuilderStage),
    /// An authorization decision.
    Decision(Arc<AuthorizerDecision>),
    /// A struct constructed by the expression.
    Struct(Arc<StructValue<'d>>),
}

/// A caller-provided object that is not JSON and is accessed in place.
///
/// ```
/// # use std::sync::Arc;
/// use kube_api_cel::{Environment, ForeignObject, ForeignPosition, MAX_COST, Scope, Type, Value};
///
/// #[derive(Debug)]
/// struct Disk {
///     gigabytes: i64,
/// }
///
/// impl ForeignObject for Disk {
///     fn type_name(&self, _: &ForeignPosition) -> &'static str {
///         "Disk"
///     }
///
///     fn get(&self, _: &ForeignPosition, key: &str) -> Result<Option<Value<'_>>, String> {
///         Ok((key == "gigabytes").then_some(Value::Int(self.gigabytes)))
///     }
///
///     fn keys(&self, _: &ForeignPosition) -> Option<Vec<Arc<str>>> {
///         None
///     }
/// }
///
/// let environment = Environment::new().with("disk", Type::dynamic());
/// let program = environment.compile("disk.gigabytes >= 100")?;
///
/// let disk = Disk { gigabytes: 500 };
/// let mut scope = Scope::new(&environment, vec![Value::Foreign(&disk, ForeignPosition::default())]);
/// let mut budget = MAX_COST;
/// assert!(matches!(scope.evaluate(&program, &mut budget)?, Value::Bool(true)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait ForeignObject: Debug + Send + Sync {
    /// The type name of the value at `place`.
    fn type_name(&self, place: &ForeignPosition) -> &'static str;

    /// Looks up `key` at `place`.
    ///
    /// # Errors
    /// Fails with the reason if the entry exists but its value cannot be read.
    fn get(&self, place: &ForeignPosition, key: &str) -> Result<Option<Value<'_>>, String>;

    /// The keys at `place`; `None` if it is not a map.
    fn keys(&self, place: &ForeignPosition) -> Option<Vec<Arc<str>>>;
}

/// A position in a [`ForeignObject`] object, which defines the meaning of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForeignPosition {
    /// Identifies a part of the [`ForeignObject`] object.
    pub part: u8,
    /// An optional key within the part of the object that `part` identifies.
    pub name: Option<Arc<str>>,
}

impl<'d> Value<'d> {
    /// Creates a string value.
    pub fn text(text: impl Into<Arc<str>>) -> Self {
        Self::Text(Text::Shared(text.into()))
    }

    /// Parses a semantic version.
    ///
    /// # Errors
    /// Fails if the string is not a semantic version.
    pub fn version(text: &str) -> Result<Self, String> {
        match SemanticVersion::parse(text) {
            Ok(version) => Ok(Self::Version(Arc::new(version))),
            Err(reason) => Err(format!("parse semantic version: {reason}")),
        }
    }

    /// The value of the `authorizer` variable.
    #[must_use]
    pub fn authorizer() -> Self {
        Self::Authorizer(Arc::default(), AuthorizerBuilderStage::Principal)
    }

    /// An authorizer resource check that lacks only the verb.
    #[must_use]
    pub fn resource_check(question: AuthorizerCheck) -> Self {
        Self::Authorizer(Arc::new(question), AuthorizerBuilderStage::Resource)
    }

    pub(crate) fn list(items: Vec<Self>) -> Self {
        Self::List(Arc::new(items))
    }

    /// Returns the CEL type name, as shown in error messages.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::Text(_) | Self::Pattern(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => type_names::DURATION,
            Self::Timestamp(_) => type_names::TIMESTAMP,
            Self::Type(_) => "type",
            Self::List(_) | Self::Items(_) => "list",
            Self::Map(_) | Self::Fields(_) => "map",
            Self::Quantity(_) => type_names::QUANTITY,
            Self::Version(_) => type_names::SEMVER,
            Self::Ip(_) => type_names::IP,
            Self::Cidr(_) => type_names::CIDR,
            Self::Url(_) => type_names::URL,
            Self::Format(_) => type_names::FORMAT,
            Self::Optional(_) => "optional_type",
            Self::Foreign(object, place) => object.type_name(place),
            Self::Authorizer(_, AuthorizerBuilderStage::Principal) => type_names::AUTHORIZER,
            Self::Authorizer(_, AuthorizerBuilderStage::Path) => type_names::PATH,
            Self::Authorizer(_, AuthorizerBuilderStage::Group) => type_names::GROUP,
            Self::Authorizer(_, AuthorizerBuilderStage::Resource) => type_names::RESOURCE,
            Self::Decision(_) => type_names::DECISION,
            Self::Struct(_) => "Object",
        }
    }

    pub(crate) fn is_list(&self) -> bool {
        matches!(self, Self::List(_) | Self::Items(_))
    }

    pub(crate) fn is_map(&self) -> bool {
        match self {
            Self::Map(_) | Self::Fields(_) => true,
            Self::Foreign(object, place) => object.keys(place).is_some(),
            _ => false,
        }
    }

    /// Returns the number of elements of a list or entries of a map.
    pub(crate) fn len(&self) -> Option<usize> {
        Some(match self {
            Self::List(items) => items.len(),
            Self::Items(list) => list.items.len(),
            Self::Map(entries) => entries.len(),
            Self::Fields(fields) => fields.map.len(),
            Self::Foreign(object, place) => object.keys(place)?.len(),
            _ => return None,
        })
    }

    /// Looks up a map key, struct field or list index; `None` if it is absent.
    pub(crate) fn lookup(&self, key: &Self) -> Result<Option<Self>, Failure> {
        match (self, key) {
            (Self::Fields(fields), Self::Text(key)) => Ok(fields.get(key)),
            (Self::Foreign(object, place), Self::Text(key)) => object.get(place, key).map_err(Failure::Error),
            (Self::Fields(_) | Self::Foreign(..), _) => Ok(None),
            (Self::Map(entries), key) => {
                Ok(entries.iter().find(|(other, _)| other.equals(key)).map(|(_, value)| value.clone()))
            }
            (Self::List(items), key) => Ok(key.as_index().and_then(|index| items.get(index)).cloned()),
            (Self::Items(list), key) => Ok(key.as_index().and_then(|index| list.get(index))),
            (Self::Struct(object), Self::Text(key)) => {
                Ok(object.fields.iter().find(|(name, _)| **name == **key).map(|(_, value)| value.clone()))
            }
            _ => Err(Failure::NoSuchOverload),
        }
    }

    fn as_index(&self) -> Option<usize> {
        match self {
            Self::Int(index) => usize::try_from(*index).ok(),
            Self::Uint(index) => usize::try_from(*index).ok(),
            // Parsing rejects a negative or huge number, which a cast would clamp.
            Self::Double(index) if index.fract() == 0.0 => format!("{index}").parse().ok(),
            _ => None,
        }
    }

    /// Returns the index-value pairs of a list or the key-value pairs of a map.
    pub(crate) fn pairs(&self) -> Result<Option<Vec<(Self, Self)>>, Failure> {
        Ok(Some(match self {
            Self::List(items) => (0_i64..).map(Self::Int).zip(items.iter().cloned()).collect(),
            Self::Items(list) => (0_i64..).map(Self::Int).zip(list.iter()).collect(),
            Self::Map(entries) => entries.to_vec(),
            Self::Fields(_) | Self::Foreign(..) => {
                let Some(keys) = self.elements() else { return Ok(None) };
                let mut pairs = Vec::with_capacity(keys.len());
                for key in keys {
                    let value = self.lookup(&key)?.unwrap_or(Self::Null);
                    pairs.push((key, value));
                }
                pairs
            }
            _ => return Ok(None),
        }))
    }

    /// Returns the elements of a list or the keys of a map.
    pub(crate) fn elements(&self) -> Option<Vec<Self>> {
        Some(match self {
            Self::List(items) => items.to_vec(),
            Self::Items(list) => list.iter().collect(),
            Self::Map(entries) => entries.iter().map(|(key, _)| key.clone()).collect(),
            Self::Fields(fields) => {
                fields.keys().into_iter().map(|key| Self::Text(Text::Borrowed(key))).collect()
            }
            Self::Foreign(object, place) => object.keys(place)?.into_iter().map(Self::text).collect(),
            _ => return None,
        })
    }

    /// CEL equality. Values of different types are unequal, except that numbers are compared by value.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (a, b) if a.is_list() && b.is_list() => a.list_equals(b),
            (a, b) if a.is_map() && b.is_map() => a.map_equals(b),
            (Self::Optional(a), Self::Optional(b)) => match (a, b) {
                (Some(a), Some(b)) => a.equals(b),
                (a, b) => a.is_none() && b.is_none(),
            },
            (Self::Type(a), Self::Type(b)) => a == b,
            (Self::Ip(a), Self::Ip(b)) => a == b,
            (Self::Cidr(a), Self::Cidr(b)) => a == b,
            (Self::Url(a), Self::Url(b)) => a == b,
            (Self::Format(a), Self::Format(b)) => a == b,
            (Self::Authorizer(a, _), Self::Authorizer(b, _)) => a == b,
            (Self::Decision(a), Self::Decision(b)) => a == b,
            (a, b) => a.compare(b) == Some(Ordering::Equal),
        }
    }

    /// Compares two lists. Order is ignored if the list type is `set` or `map`.
    fn list_equals(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        let a = self.elements().unwrap_or_default();
        let b = other.elements().unwrap_or_default();
        match self {
            Self::Items(list) if *list.list_type() != ListType::Atomic => {
                crate::values::unordered::is_subset(&a, &b)
            }
            _ => a.iter().zip(b.iter()).all(|(a, b)| a.equals(b)),
        }
    }

    fn map_equals(&self, other: &Self) -> bool {
        if self.key_count() != other.key_count() {
            return false;
        }

        let Ok(Some(entries)) = self.pairs() else { return false };
        entries
            .iter()
            .all(|(key, value)| matches!(other.lookup(key), Ok(Some(found)) if value.equals(&found)))
    }

    /// Unlike [`len`](Self::len), leaves out the fields of an object that are null or not in its schema.
    fn key_count(&self) -> Option<usize> {
        match self {
            Self::Fields(fields) => Some(fields.key_count()),
            map => map.len(),
        }
    }

    /// Whether this is the zero value of its type.
    pub(crate) fn is_zero(&self) -> bool {
        match self {
            Self::Null | Self::Bool(false) | Self::Int(0) | Self::Uint(0) | Self::Optional(None) => true,
            Self::Duration(nanos) => *nanos == 0,
            Self::Timestamp(timestamp) => timestamp.is_zero(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::Double(value) => *value == 0.0,
            Self::Text(text) => text.is_empty(),
            other => other.len() == Some(0),
        }
    }

    /// Whether the comparison operators and list functions can order values of this type. Quantities and
    /// versions are compared by methods instead.
    pub(crate) fn is_comparable(&self) -> bool {
        matches!(
            self,
            Self::Bool(_)
                | Self::Int(_)
                | Self::Uint(_)
                | Self::Double(_)
                | Self::Text(_)
                | Self::Bytes(_)
                | Self::Duration(_)
                | Self::Timestamp(_)
        )
    }

    pub(crate) fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Uint(_) | Self::Double(_))
    }

    /// Compares two values; `None` if they are unordered.
    pub(crate) fn compare(&self, other: &Self) -> Option<Ordering> {
        Some(match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Text(a), Self::Text(b)) => (**a).cmp(&**b),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Duration(a), Self::Duration(b)) => a.cmp(b),
            (Self::Timestamp(a), Self::Timestamp(b)) => a.cmp(b),
            (Self::Quantity(a), Self::Quantity(b)) => a.cmp(b),
            (Self::Version(a), Self::Version(b)) => a.cmp(b),
            (Self::Double(a), Self::Double(b)) => return a.partial_cmp(b),
            (Self::Double(a), b) => return a.partial_cmp(&b.as_wide_int()?.as_f64()),
            (a, Self::Double(b)) => return a.as_wide_int()?.as_f64().partial_cmp(b),
            (a, b) => a.as_wide_int()?.0.cmp(&b.as_wide_int()?.0),
        })
    }

    fn as_wide_int(&self) -> Option<WideInt> {
        match self {
            Self::Int(value) => Some(WideInt(i128::from(*value))),
            Self::Uint(value) => Some(WideInt(i128::from(*value))),
            _ => None,
        }
    }
}

/// A CEL `int` or `uint`, widened so that the two can be compared.
struct WideInt(i128);

impl WideInt {
    #[expect(
        clippy::cast_precision_loss,
        reason = "CEL compares whole numbers and floating-point ones as the latter"
    )]
    fn as_f64(&self) -> f64 {
        self.0 as f64
    }
}
