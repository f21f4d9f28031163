//! Infers the type of each node of an expression.

use super::signatures::{self, Signature};
use super::unify::{TypeVariables, is_identical, most_general};
use super::{Strictness, TypedExpr};
use crate::error::CompileIssue;
use crate::program::ast::{Expr, ExprKind as Node, MemberAccess};
use crate::program::environment::Environment;
use crate::type_system::type_names;
use crate::type_system::types::{CelTypeKind as Kind, Type};
use crate::values::value::Value;

pub(super) fn infer<'e>(
    expr: &'e Expr,
    environment: &Environment,
    strictness: Strictness,
) -> Result<TypedExpr<'e>, Vec<CompileIssue>> {
    let variables = TypeVariables::default();
    let mut checker = TypeChecker {
        environment,
        strictness,
        variables,
        locals: Vec::new(),
        format_depth: 0,
        issues: Vec::new(),
    };

    let mut typed = checker.infer(expr);
    checker.finish(&mut typed);
    if checker.issues.is_empty() { Ok(typed) } else { Err(checker.issues) }
}

pub(super) struct TypeChecker<'n> {
    environment: &'n Environment,
    strictness: Strictness,
    pub(super) variables: TypeVariables,
    /// The types of the macro variables in scope.
    locals: Vec<Type>,
    /// The nesting depth of `format` calls, inside which a list or map may mix types.
    format_depth: usize,
    issues: Vec<CompileIssue>,
}

/// The result of overload resolution.
pub(super) struct ResolvedCall {
    pub(super) ty: Type,
    pub(super) overloads: Vec<&'static Signature>,
}

impl From<Type> for ResolvedCall {
    fn from(ty: Type) -> Self {
        Self { ty, overloads: Vec::new() }
    }
}

impl TypeChecker<'_> {
    pub(super) fn infer<'e>(&mut self, expr: &'e Expr) -> TypedExpr<'e> {
        let mut operands = Vec::new();
        let ResolvedCall { ty, overloads } = match &expr.kind {
            Node::Comprehension(comprehension) => {
                self.comprehension(expr.offset, comprehension, &mut operands)
            }
            Node::Bind(parts) => {
                let [value, body] = &**parts;
                let value = self.infer(value);
                let body = self.infer_with_locals(std::slice::from_ref(&value.ty), body);
                let ty = body.ty.clone();
                operands = vec![value, body];
                ty.into()
            }
            _ => {
                let outer_depth = self.format_depth;
                if expr.is_format_call() {
                    self.format_depth += 1;
                }
                for operand in expr.operands() {
                    operands.push(self.infer(operand));
                }
                self.format_depth = outer_depth;
                self.node_type(expr, &operands)
            }
        };

        let ty = if !self.is_strict() {
            self.variables.finish(&ty)
        } else if matches!(expr.kind, Node::List(_) | Node::Map(_) | Node::IfPresent(_) | Node::Variable(_)) {
            // A literal keeps its variables, since a later use may still widen them.
            ty
        } else {
            self.variables.resolve(&ty)
        };
        TypedExpr { expr, ty, overloads, operands }
    }

    pub(super) fn infer_with_locals<'e>(&mut self, locals: &[Type], body: &'e Expr) -> TypedExpr<'e> {
        let visible = self.locals.len();
        self.locals.extend_from_slice(locals);
        let typed = self.infer(body);
        self.locals.truncate(visible);
        typed
    }

    fn finish(&mut self, typed: &mut TypedExpr<'_>) {
        typed.ty = self.variables.finish(&typed.ty);
        for operand in &mut typed.operands {
            self.finish(operand);
        }
    }

    pub(super) fn is_strict(&self) -> bool {
        self.strictness == Strictness::Strict
    }

    fn node_type(&mut self, expr: &Expr, operands: &[TypedExpr<'_>]) -> ResolvedCall {
        let types: Vec<_> = operands.iter().map(|operand| operand.ty.clone()).collect();
        let first = types.first().cloned().unwrap_or_else(Type::dynamic);
        if let Some(name) = expr.function_name() {
            return self.call(expr.offset, &name, &types);
        }

        ResolvedCall::from(match &expr.kind {
            Node::Constant(value) => constant_type(value),
            Node::Global(index) => {
                self.environment.variables.get(*index).map_or_else(Type::dynamic, |(_, ty)| ty.clone())
            }
            Node::Defined(index) => self.definition_type(*index),
            Node::Variable(index) => self.locals.get(*index).cloned().unwrap_or_else(Type::dynamic),
            Node::Get(access) => self.select(expr.offset, access, &first),
            Node::Has(_, name) => {
                self.field(expr.offset, &first, name);
                Type::bool()
            }
            Node::List(_) => Type::list(self.join(operands.iter())),
            Node::Map(_) => {
                // A map's operands alternate between keys and values.
                let key = self.join(operands.iter().step_by(2));
                let value = self.join(operands.iter().skip(1).step_by(2));
                Type::map_of(key, value)
            }
            Node::Struct(name, fields) => {
                for ((field, _), value) in fields.iter().zip(operands) {
                    self.initialize(name, field, value);
                }
                Type::new(Kind::Struct(name.clone()))
            }
            Node::IfPresent(_) => self.unwrap_entry(expr.offset, &first),
            _ => self.conjunction(operands),
        })
    }

    /// Upstream forgets the object types of composited variables.
    fn definition_type(&self, index: usize) -> Type {
        let Some(definition) = self.environment.definitions.get(index) else { return Type::dynamic() };
        if self.is_strict() { without_objects(&definition.ty) } else { definition.ty.clone() }
    }

    /// Resolves the overloads of a function or operator. A method's name has a leading dot.
    pub(super) fn call(&mut self, at: usize, name: &str, args: &[Type]) -> ResolvedCall {
        let mut result: Option<Type> = None;
        let mut overloads = Vec::new();
        for signature in signatures::overloads(name, args.len(), self.strictness) {
            let Some(ty) = self.apply(signature, args) else { continue };
            let is_ambiguous = result.is_some_and(|earlier| !is_identical(&earlier, &ty));
            result = Some(if is_ambiguous { Type::dynamic() } else { ty });
            overloads.push(signature);
        }

        let ty = result.unwrap_or_else(|| self.report_no_overload(at, name, args));
        ResolvedCall { ty, overloads }
    }

    fn apply(&mut self, signature: &Signature, args: &[Type]) -> Option<Type> {
        let signature = signature.instantiate(|| self.variables.fresh());
        if !self.variables.unify(args.iter().zip(&signature.args)) {
            return None;
        }
        Some(self.variables.resolve(&signature.result))
    }

    fn report_no_overload(&mut self, at: usize, name: &str, args: &[Type]) -> Type {
        let args: Vec<_> = args.iter().map(|ty| self.variables.finish(ty).to_string()).collect();
        let (name, args) = match (name.strip_prefix('.'), args.as_slice()) {
            (Some(name), [receiver, rest @ ..]) => (name, format!("{receiver}.({})", rest.join(", "))),
            _ => (name, format!("({})", args.join(", "))),
        };
        self.report(at, format!("found no matching overload for '{name}' applied to '{args}'"))
    }

    pub(super) fn report(&mut self, at: usize, message: String) -> Type {
        self.issues.push(CompileIssue::new(at, message));
        Type::new(Kind::Error)
    }

    fn mismatch(&mut self, at: usize, expected: &Type, actual: &Type) -> Type {
        self.issues.push(CompileIssue::type_mismatch(at, expected, actual));
        Type::new(Kind::Error)
    }

    /// Returns the type of `&&` or `||` with these operands.
    pub(super) fn conjunction(&mut self, operands: &[TypedExpr<'_>]) -> Type {
        let mut ty = Type::bool();
        for operand in operands {
            if !self.variables.unify([(&operand.ty, &Type::bool())]) {
                ty = self.mismatch(operand.expr.offset, &Type::bool(), &operand.ty);
            }
        }
        ty
    }

    fn select(&mut self, at: usize, access: &MemberAccess, target: &Type) -> Type {
        let ty = self.field(at, target, access.field_name().unwrap_or_default());
        let (_, is_chained) = self.variables.resolve(target).unwrap_optional();
        if access.optional || is_chained { Type::optional(ty) } else { ty }
    }

    fn field(&mut self, at: usize, target: &Type, name: &str) -> Type {
        let target = self.variables.resolve(target);
        let (target, _) = target.unwrap_optional();
        let found = match &target.kind {
            Kind::ObjectType(object) => object.field(name).map(|field| field.ty.clone()),
            Kind::Map(map) => Some(map.value().clone()),
            Kind::Struct(_) if !self.is_strict() => Some(Type::dynamic()),
            Kind::Struct(structure) => struct_field(structure, name),
            Kind::Opaque(library) if library.starts_with("kubernetes.") => {
                return self.report(at, format!("unexpected failed resolution of '{library}'"));
            }
            _ if self.treat_as_dynamic(target) => Some(Type::dynamic()),
            _ => {
                self.report(at, format!("type '{target}' does not support field selection"));
                Some(Type::dynamic())
            }
        };
        found.unwrap_or_else(|| self.report(at, format!("undefined field '{name}'")))
    }

    /// Whether a value of this type may be anything. An unbound variable becomes `dyn`.
    pub(super) fn treat_as_dynamic(&mut self, ty: &Type) -> bool {
        ty.is_dynamic()
            || (matches!(ty.kind, Kind::Param(_)) && self.variables.unify([(&Type::dynamic(), ty)]))
    }

    /// Checks the value of a field in a struct literal.
    fn initialize(&mut self, structure: &str, field: &str, value: &TypedExpr<'_>) {
        if !self.is_strict() {
            return;
        }
        let Some(expected) = struct_field(structure, field) else { return };
        if !self.variables.unify([(&expected, &value.ty)]) {
            let actual = &value.ty;
            let message =
                format!("expected type of field '{field}' is '{expected}' but provided type is '{actual}'");
            self.report(value.expr.offset, message);
        }
    }

    /// Returns the type that `?value` adds to a list, map or struct.
    fn unwrap_entry(&mut self, at: usize, ty: &Type) -> Type {
        let (inner, is_optional) = ty.unwrap_optional();
        if !is_optional && !ty.is_dynamic() {
            self.mismatch(at, &Type::optional(ty.clone()), ty);
        }
        inner.clone()
    }

    /// Returns the common type of a literal's elements, keys or values.
    fn join<'t, 'e: 't>(&mut self, mut parts: impl Iterator<Item = &'t TypedExpr<'e>>) -> Type {
        let Some(first) = parts.next() else { return self.variables.fresh() };
        let mut common = first.ty.clone();
        for part in parts {
            common = if self.variables.unify([(&common, &part.ty)]) {
                most_general(&common, &part.ty).clone()
            } else if self.is_strict() || self.format_depth > 0 {
                // The strict rule is applied once all variables are bound.
                Type::dynamic()
            } else {
                self.mismatch(part.expr.offset, &common, &part.ty)
            };
        }
        common
    }
}

fn constant_type(value: &Value<'static>) -> Type {
    Type::new(match value {
        Value::Null => Kind::Null,
        Value::Bool(_) => Kind::Bool,
        Value::Int(_) => Kind::Int,
        Value::Uint(_) => Kind::Uint,
        Value::Double(_) => Kind::Double,
        Value::Text(_) | Value::Pattern(_) => Kind::Text,
        Value::Bytes(_) => Kind::Bytes,
        Value::Type(name) => Kind::Type(signatures::named_type(name).into()),
        Value::Format(_) => Kind::Opaque(type_names::FORMAT),
        _ => Kind::Dyn,
    })
}

fn struct_field(structure: &str, field: &str) -> Option<Type> {
    match (structure, field) {
        ("JSONPatch", "op" | "path" | "from") => Some(Type::text()),
        ("JSONPatch", other) if other != "value" => None,
        _ => Some(Type::dynamic()),
    }
}

fn without_objects(ty: &Type) -> Type {
    match ty.kind {
        Kind::ObjectType(_) | Kind::Struct(_) | Kind::Opaque(_) | Kind::Optional(_) | Kind::Type(_) => {
            Type::dynamic()
        }
        _ => ty.map_parameters(without_objects),
    }
}
