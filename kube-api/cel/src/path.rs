//! The sizes that upstream assumes for the parts of a computed value.
//!
//! It finds sizes by following an expression's path of fields and indices through the schema of `self`, and never looks at the first
//! element of that path. A computed value has no path, so its fields and items, as in `self.split('/')[0]`, get the size of `self`:
//! zero, if that is an object. Released CRDs fit their budgets only because of this, so it is an upper bound here too.

use crate::types::{Kind, Type};

/// The schema that a path leads to; `None` for a computed value.
#[derive(Clone, Default)]
pub(crate) struct Path(Option<Type>);

pub(crate) enum Step<'n> {
    Field(&'n str),
    Item,
    Key,
}

impl Path {
    pub(crate) fn of(variable: &Type) -> Self {
        Self(Some(variable.clone()))
    }

    /// `root` is the type of `self`, where there is one.
    pub(crate) fn then(&self, step: &Step<'_>, root: Option<&Type>) -> Self {
        let found = match (self.0.as_ref().map(|of| &of.unwrapped().0.kind), step) {
            (None, _) => root,
            (Some(Kind::Object(object)), Step::Field(name)) => object.field(name).map(|field| &field.of),
            (Some(Kind::List(of, _)), Step::Item) => Some(&**of),
            (Some(Kind::Map(of)), Step::Item) => Some(&of[1]),
            (Some(Kind::Map(of)), Step::Key) => Some(&of[0]),
            _ => None,
        };
        Self(Some(found.cloned().unwrap_or_else(Type::dynamic)))
    }

    /// The type of a value at this path, no larger than upstream takes it to be.
    pub(crate) fn bound(&self, of: Type) -> Type {
        let most = self.0.as_ref().map_or(of.most, |assumed| assumed.most.min(of.most));
        of.at_most(most)
    }
}
