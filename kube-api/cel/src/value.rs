//! What expressions compute with.

use std::cmp::Ordering;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use kube_api_compat::regexp::Regex;

use crate::Text;
use crate::authorizer::{Question, Ruling, Stage};
use crate::json::{Fields, Items};
use crate::moment::Moment;
use crate::named::NamedFormat;
use crate::semver::Version;
use crate::structure::Struct;
use crate::types::Merge;
use crate::url::Url;

pub(crate) const DURATION: &str = "google.protobuf.Duration";
pub(crate) const TIMESTAMP: &str = "google.protobuf.Timestamp";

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
    Timestamp(Moment),
    /// A type, by its name.
    Type(&'static str),
    /// A list created during evaluation.
    List(Arc<Vec<Value<'d>>>),
    /// A map created during evaluation.
    Map(Arc<Vec<(Value<'d>, Value<'d>)>>),
    /// A list in JSON.
    Items(Items<'d>),
    /// A map or an object in JSON.
    Fields(Fields<'d>),
    /// A resource quantity in units of 10⁻⁹.
    Quantity(i128),
    /// A semantic version.
    Version(Arc<Version>),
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
    Foreign(&'d dyn Foreign, Place),
    /// A partly built authorization check.
    Authorizer(Arc<Question>, Stage),
    /// An authorization decision.
    Decision(Arc<Ruling>),
    /// A struct constructed by the expression.
    Struct(Arc<Struct<'d>>),
}

/// A caller-provided object that is not JSON and is accessed in place.
pub trait Foreign: Debug + Send + Sync {
    /// The type name of the value at `place`.
    fn type_name(&self, place: &Place) -> &'static str;

    /// Looks up `key` at `place`.
    ///
    /// # Errors
    /// The reason, if the entry has no value.
    fn get(&self, place: &Place, key: &str) -> Result<Option<Value<'_>>, String>;

    /// The keys at `place`; `None` if it is not a map.
    fn keys(&self, place: &Place) -> Option<Vec<Arc<str>>>;
}

/// A position in a [`Foreign`] object, which defines the meaning of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// Which part of it.
    pub part: u8,
    /// A name in that part.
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
    /// If the string is not a semantic version.
    pub fn version(text: &str) -> Result<Self, String> {
        match Version::parse(text) {
            Ok(version) => Ok(Self::Version(Arc::new(version))),
            Err(reason) => Err(format!("parse semantic version: {reason}")),
        }
    }

    /// The authorizer.
    #[must_use]
    pub fn authorizer() -> Self {
        Self::Authorizer(Arc::default(), Stage::Whom)
    }

    /// An authorizer resource check that lacks only the verb.
    #[must_use]
    pub fn resource_check(question: Question) -> Self {
        Self::Authorizer(Arc::new(question), Stage::Resource)
    }

    pub(crate) fn list(items: Vec<Self>) -> Self {
        Self::List(Arc::new(items))
    }

    /// The name of its type in messages.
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
            Self::Duration(_) => DURATION,
            Self::Timestamp(_) => TIMESTAMP,
            Self::Type(_) => "type",
            Self::List(_) | Self::Items(_) => "list",
            Self::Map(_) | Self::Fields(_) => "map",
            Self::Quantity(_) => crate::signatures::QUANTITY,
            Self::Version(_) => crate::signatures::SEMVER,
            Self::Ip(_) => "net.IP",
            Self::Cidr(_) => "net.CIDR",
            Self::Url(_) => crate::signatures::URL,
            Self::Format(_) => crate::signatures::FORMAT,
            Self::Optional(_) => "optional_type",
            Self::Foreign(object, place) => object.type_name(place),
            Self::Authorizer(_, Stage::Whom) => crate::signatures::AUTHORIZER,
            Self::Authorizer(_, Stage::Path) => crate::signatures::PATH,
            Self::Authorizer(_, Stage::Group) => crate::signatures::GROUP,
            Self::Authorizer(_, Stage::Resource) => crate::signatures::RESOURCE,
            Self::Decision(_) => crate::signatures::DECISION,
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

    /// How many elements a list or entries a map has.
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

    /// What stands under a key; `None` if nothing does.
    pub(crate) fn at(&self, key: &Self) -> Result<Option<Self>, String> {
        match (self, key) {
            (Self::Fields(fields), Self::Text(key)) => Ok(fields.get(key)),
            (Self::Foreign(object, place), Self::Text(key)) => object.get(place, key),
            (Self::Fields(_) | Self::Foreign(..), _) => Ok(None),
            (Self::Map(entries), key) => {
                Ok(entries.iter().find(|(other, _)| other.equals(key)).map(|(_, value)| value.clone()))
            }
            (Self::List(items), key) => Ok(key.as_index().and_then(|index| items.get(index)).cloned()),
            (Self::Items(list), key) => Ok(key.as_index().and_then(|index| list.get(index))),
            (Self::Struct(object), Self::Text(key)) => {
                Ok(object.fields.iter().find(|(name, _)| **name == **key).map(|(_, value)| value.clone()))
            }
            _ => Err("no such overload".to_owned()),
        }
    }

    fn as_index(&self) -> Option<usize> {
        match self {
            Self::Int(index) => usize::try_from(*index).ok(),
            Self::Uint(index) => usize::try_from(*index).ok(),
            Self::Double(index) if index.fract() == 0.0 => format!("{index}").parse().ok(),
            _ => None,
        }
    }

    /// What stands at each index of a list or under each key of a map.
    pub(crate) fn pairs(&self) -> Result<Option<Vec<(Self, Self)>>, String> {
        Ok(Some(match self {
            Self::List(items) => (0_i64..).map(Self::Int).zip(items.iter().cloned()).collect(),
            Self::Items(list) => (0_i64..).map(Self::Int).zip(list.iter()).collect(),
            Self::Map(entries) => entries.to_vec(),
            Self::Fields(_) | Self::Foreign(..) => {
                let Some(keys) = self.elements() else { return Ok(None) };
                let mut pairs = Vec::with_capacity(keys.len());
                for key in keys {
                    let value = self.at(&key)?.unwrap_or(Self::Null);
                    pairs.push((key, value));
                }
                pairs
            }
            _ => return Ok(None),
        }))
    }

    /// The elements of a list or the keys of a map.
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

    /// Values of different types are different, but for numbers.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (a, b) if a.is_list() && b.is_list() => a.has_elements_of(b),
            (a, b) if a.is_map() && b.is_map() => a.has_entries_of(b),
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

    /// The order does not count in lists that are sets or maps by their schema.
    fn has_elements_of(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        let (a, b) = (self.elements().unwrap_or_default(), other.elements().unwrap_or_default());
        match self {
            Self::Items(list) if *list.merge() != Merge::Atomic => {
                a.iter().all(|element| b.iter().any(|other| element.equals(other)))
            }
            _ => a.iter().zip(b.iter()).all(|(a, b)| a.equals(b)),
        }
    }

    fn has_entries_of(&self, other: &Self) -> bool {
        let (Ok(Some(a)), Ok(b)) = (self.pairs(), other.elements().ok_or(())) else { return false };
        let has = |key: &Self, value: &Self| matches!(other.at(key), Ok(Some(found)) if value.equals(&found));
        a.len() == b.len() && a.iter().all(|(key, value)| has(key, value))
    }

    /// Whether it is what a variable of its type is when nothing is assigned to it.
    pub(crate) fn is_zero(&self) -> bool {
        match self {
            Self::Null | Self::Bool(false) | Self::Int(0) | Self::Uint(0) | Self::Optional(None) => true,
            Self::Duration(span) => *span == 0,
            Self::Timestamp(moment) => moment.is_first(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::Double(value) => *value == 0.0,
            Self::Text(text) => text.is_empty(),
            other => other.len() == Some(0),
        }
    }

    /// Whether values of this type have an order that operators and lists know. Quantities and versions have methods for that.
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

    /// The order of two values, if they have one.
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
            (Self::Double(a), b) => return a.partial_cmp(&b.whole()?.approximate()),
            (a, Self::Double(b)) => return a.whole()?.approximate().partial_cmp(b),
            (a, b) => a.whole()?.0.cmp(&b.whole()?.0),
        })
    }

    fn whole(&self) -> Option<Whole> {
        match self {
            Self::Int(value) => Some(Whole(i128::from(*value))),
            Self::Uint(value) => Some(Whole(i128::from(*value))),
            _ => None,
        }
    }
}

/// A whole number of either sign.
struct Whole(i128);

impl Whole {
    #[expect(
        clippy::cast_precision_loss,
        reason = "CEL compares whole numbers and floating-point ones as the latter"
    )]
    fn approximate(&self) -> f64 {
        self.0 as f64
    }
}
