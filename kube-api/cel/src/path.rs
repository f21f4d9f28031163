//! Reproduces the sizes that upstream's cost estimator assumes for the fields and items of a computed value.
//!
//! Upstream finds sizes by following an expression's path of fields and indices through the schema of `self`,
//! and ignores the first element of that path. A computed value has no path, so its fields and items, as in
//! `self.split('/')[0]`, get the size of `self`: zero, if that is an object. Released CRDs fit their cost
//! budgets only because of this, so that size is an upper bound here too.

use crate::types::{CelTypeKind, Type};

/// The type that an expression's path resolves to in the schema; `None` for a computed value.
#[derive(Clone, Default)]
pub(crate) struct SchemaPath(Option<Type>);

pub(crate) enum SchemaPathStep<'n> {
    Field(&'n str),
    Item,
    Key,
}

impl SchemaPath {
    pub(crate) fn from_variable(variable: &Type) -> Self {
        Self(Some(variable.clone()))
    }

    /// Extends the path by one step. `root` is the type of `self`, if it is declared.
    pub(crate) fn join(&self, step: &SchemaPathStep<'_>, root: Option<&Type>) -> Self {
        let found = match (self.0.as_ref().map(|ty| &ty.unwrap_optional().0.kind), step) {
            (None, _) => root,
            (Some(CelTypeKind::ObjectType(object)), SchemaPathStep::Field(name)) => {
                object.field(name).map(|field| &field.ty)
            }
            (Some(CelTypeKind::List(ty, _)), SchemaPathStep::Item) => Some(&**ty),
            (Some(CelTypeKind::Map(ty)), SchemaPathStep::Item) => Some(&ty[1]),
            (Some(CelTypeKind::Map(ty)), SchemaPathStep::Key) => Some(&ty[0]),
            _ => None,
        };
        Self(Some(found.cloned().unwrap_or_else(Type::dynamic)))
    }

    /// Limits the maximum size of `ty` to the size that upstream assumes at this path.
    pub(crate) fn limit_size(&self, ty: Type) -> Type {
        let max_size = self.0.as_ref().map_or(ty.max_size, |assumed| assumed.max_size.min(ty.max_size));
        ty.with_max_size(max_size)
    }
}
