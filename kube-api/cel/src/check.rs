//! Type checking and static cost estimation of CEL expressions.

use crate::ast::{Comprehension, Expr, ExprKind as Node, MacroKind, MemberAccess};
use crate::cost;
use crate::environment::Environment;
use crate::error::CompileIssue;
use crate::functions::BuiltinFunction;
use crate::path::{SchemaPath, SchemaPathStep};
use crate::signatures;
use crate::types::{CelTypeKind, Type};
use crate::value::Value;

/// Larger types become `dyn`. Each `.map(a, {a: a})` doubles a type, and with it the time to compare or print it.
const MAX_TYPE_NODES: usize = 256;

/// Returns the type and the maximum cost of an expression, or all of its type errors.
pub(crate) fn check(expr: &Expr, environment: &Environment) -> Result<(Type, u64), Vec<CompileIssue>> {
    let root = environment.variables.iter().find(|(name, _)| &**name == "self").map(|(_, of)| of);
    let mut checker =
        TypeChecker { environment, root, variables: Vec::new(), format_depth: 0, faults: Vec::new() };
    let CheckedExpr { ty: of, cost, .. } = checker.check(expr);
    if checker.faults.is_empty() { Ok((of, cost)) } else { Err(checker.faults) }
}

struct TypeChecker<'e> {
    environment: &'e Environment,
    /// The type of `self`.
    root: Option<&'e Type>,
    /// The macro variables in scope.
    variables: Vec<CheckedExpr>,
    /// The nesting depth of `format` calls, inside which a list or map may mix types.
    format_depth: usize,
    faults: Vec<CompileIssue>,
}

/// The inferred type, estimated cost and field path of an expression.
#[derive(Clone)]
struct CheckedExpr {
    ty: Type,
    cost: u64,
    path: SchemaPath,
}

fn checked(of: Type, cost: u64) -> CheckedExpr {
    CheckedExpr { ty: of, cost, path: SchemaPath::default() }
}

fn checked_at(path: SchemaPath, of: Type, cost: u64) -> CheckedExpr {
    CheckedExpr { ty: path.limit_size(of), cost, path }
}

fn constant_type(value: &Value<'static>) -> Type {
    let size = |size: usize| u64::try_from(size).unwrap_or(u64::MAX);
    match value {
        Value::Null => Type::new(CelTypeKind::Null).with_max_size(1),
        Value::Bool(_) => Type::bool(),
        Value::Int(_) => Type::int(),
        Value::Uint(_) => Type::new(CelTypeKind::Uint),
        Value::Double(_) => Type::new(CelTypeKind::Double),
        Value::Text(text) => Type::text().with_max_size(size(text.chars().count())),
        Value::Pattern(regex) => Type::text().with_max_size(size(regex.as_str().chars().count())),
        Value::Bytes(bytes) => Type::new(CelTypeKind::Bytes).with_max_size(size(bytes.len())),
        Value::Type(_) => Type::new(CelTypeKind::Type),
        Value::Format(_) => Type::new(CelTypeKind::Opaque(signatures::FORMAT)),
        _ => Type::dynamic(),
    }
}

impl TypeChecker<'_> {
    fn report_error(&mut self, at: usize, message: String) -> Type {
        self.faults.push(CompileIssue::new(at, message));
        Type::new(CelTypeKind::Error)
    }

    fn mismatch(&mut self, at: usize, expected: &Type, actual: &Type) -> Type {
        self.report_error(at, format!("expected type '{expected}' but found '{actual}'"))
    }

    fn check(&mut self, expr: &Expr) -> CheckedExpr {
        let mut found = self.infer(expr);
        if found.ty.subtract_nodes(MAX_TYPE_NODES).is_none() {
            found.ty = Type::dynamic().with_max_size(found.ty.max_size);
        }
        found
    }

    fn infer(&mut self, expr: &Expr) -> CheckedExpr {
        match &expr.kind {
            Node::Constant(value) => checked(constant_type(value), 0),
            Node::Global(index) => {
                let declared = self.environment.variables.get(*index);
                let of = declared.map_or_else(Type::dynamic, |(_, of)| of.clone());
                checked_at(SchemaPath::from_variable(&of), of, 1)
            }
            Node::Defined(index) => {
                let definition = self.environment.definitions.get(*index);
                checked(definition.map_or_else(Type::dynamic, |definition| definition.ty.clone()), 2)
            }
            Node::Variable(index) => {
                self.variables.get(*index).cloned().unwrap_or_else(|| checked(Type::dynamic(), 1))
            }
            Node::Get(access) => self.get(expr.offset, access),
            Node::Has(of, name) => {
                let CheckedExpr { ty: of, cost, .. } = self.check(of);
                self.field(expr.offset, &of, name);
                checked(Type::bool(), cost)
            }
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Struct(name, fields) => {
                let cost =
                    fields.iter().fold(40, |sum: u64, (_, value)| sum.saturating_add(self.check(value).cost));
                checked(Type::new(CelTypeKind::Struct(name.clone())), cost)
            }
            Node::IfPresent(inner) => self.check(inner),
            Node::Not(operand) => self.operator(expr.offset, "!_", &[operand]),
            Node::Negate(operand) => self.operator(expr.offset, "-_", &[operand]),
            Node::And(operands) | Node::Or(operands) => self.condition(operands),
            Node::Conditional(parts) => self.conditional(expr.offset, parts),
            Node::Binary(operator, sides) => {
                self.operator(expr.offset, operator.name(), &[&sides[0], &sides[1]])
            }
            Node::Call(function, args) => self.call(expr.offset, *function, args),
            Node::Comprehension(comprehension) => self.comprehension(comprehension),
            Node::Bind(parts) => {
                let value = self.check(&parts[0]);
                let body = self.check_with_variables([value.ty], &parts[1]);
                checked(body.ty, body.cost.saturating_add(value.cost).saturating_add(10))
            }
        }
    }

    fn check_with_variables<const N: usize>(&mut self, variables: [Type; N], body: &Expr) -> CheckedExpr {
        self.variables.extend(variables.map(|of| checked(of, 1)));
        let found = self.check(body);
        self.variables.truncate(self.variables.len() - N);
        found
    }

    fn call(&mut self, at: usize, function: BuiltinFunction, args: &[Expr]) -> CheckedExpr {
        let (name, method) = function.name();
        let name = if method { format!(".{name}") } else { name.to_owned() };
        let formats = usize::from(name == ".format");
        self.format_depth += formats;
        let found = self.operator(at, &name, &args.iter().collect::<Vec<_>>());
        self.format_depth -= formats;
        found
    }

    /// Checks a function call or operator application.
    fn operator(&mut self, at: usize, name: &str, operands: &[&Expr]) -> CheckedExpr {
        let args: Vec<CheckedExpr> = operands.iter().map(|operand| self.check(operand)).collect();
        let types: Vec<&Type> = args.iter().map(|arg| &arg.ty).collect();
        let sum = args.iter().fold(0, |sum: u64, arg| sum.saturating_add(arg.cost));
        let Some(of) = signatures::resolve_overload(name, &types) else {
            let rendered: Vec<String> = types.iter().map(ToString::to_string).collect();
            let (name, rendered) = match (name.strip_prefix('.'), rendered.as_slice()) {
                (Some(name), [receiver, rest @ ..]) => (name, format!("{receiver}.({})", rest.join(", "))),
                _ => (name, format!("({})", rendered.join(", "))),
            };
            let message = format!("found no matching overload for '{name}' applied to '{rendered}'");
            return checked(self.report_error(at, message), sum);
        };
        let literal = |operand: &&Expr| match &operand.kind {
            Node::Constant(Value::Int(number)) => u64::try_from(*number).ok(),
            Node::Constant(value) => Some(constant_type(value).max_size),
            _ => None,
        };
        let call =
            cost::CallCostEstimator { name, args: &types, literals: operands.iter().map(literal).collect() };
        checked(call.with_result_size(of), sum.saturating_add(call.cost()))
    }

    fn condition(&mut self, operands: &[Expr]) -> CheckedExpr {
        let mut sum = 0_u64;
        for operand in operands {
            let CheckedExpr { ty: of, cost, .. } = self.check(operand);
            self.expect_bool(operand, &of);
            sum = sum.saturating_add(cost);
        }
        checked(Type::bool(), sum)
    }

    fn expect_bool(&mut self, expr: &Expr, of: &Type) {
        if !of.is_compatible_with(&Type::bool()) {
            self.mismatch(expr.offset, &Type::bool(), of);
        }
    }

    fn conditional(&mut self, at: usize, [condition, then, otherwise]: &[Expr; 3]) -> CheckedExpr {
        let condition = self.check(condition);
        let then = self.check(then);
        let otherwise = self.check(otherwise);
        let types = [&condition.ty, &then.ty, &otherwise.ty];
        let Some(of) = signatures::resolve_overload("_?_:_", &types) else {
            let [a, b, c] = types;
            let message = format!("found no matching overload for '_?_:_' applied to '({a}, {b}, {c})'");
            return checked(self.report_error(at, message), condition.cost);
        };
        let max_size = then.ty.max_size.max(otherwise.ty.max_size);
        checked(of.with_max_size(max_size), condition.cost.saturating_add(then.cost.max(otherwise.cost)))
    }

    fn get(&mut self, at: usize, access: &MemberAccess) -> CheckedExpr {
        let target = self.check(&access.target);
        let (inner, was_optional) = target.ty.unwrap_optional();
        let (of, step, cost) = match &access.key.kind {
            Node::Constant(Value::Text(name)) if access.is_field => {
                let is_free = !access.optional && (was_optional || inner.is_dynamic());
                (self.field(at, inner, name), SchemaPathStep::Field(name), u64::from(!is_free))
            }
            _ => {
                let key = self.check(&access.key);
                let of = match signatures::resolve_overload("_[_]", &[inner, &key.ty]) {
                    Some(of) => of,
                    None => {
                        let rendered = format!("({}, {})", target.ty, key.ty);
                        self.report_error(
                            at,
                            format!("found no matching overload for '_[_]' applied to '{rendered}'"),
                        )
                    }
                };
                (of, SchemaPathStep::Item, key.cost.saturating_add(1))
            }
        };
        let of = if was_optional || access.optional { Type::optional(of) } else { of };
        let path = if access.optional { SchemaPath::default() } else { target.path.join(&step, self.root) };
        checked_at(path, of, target.cost.saturating_add(cost))
    }

    fn field(&mut self, at: usize, target: &Type, name: &str) -> Type {
        match &target.unwrap_optional().0.kind {
            CelTypeKind::ObjectType(object) => match object.field(name) {
                Some(field) => field.ty.clone(),
                None => self.report_error(at, format!("undefined field '{name}'")),
            },
            CelTypeKind::Map(of) => of[1].clone(),
            CelTypeKind::Dyn | CelTypeKind::Error | CelTypeKind::Param(_) | CelTypeKind::Struct(_) => {
                Type::dynamic()
            }
            _ => self.report_error(at, format!("type '{target}' does not support field selection")),
        }
    }

    /// Unifies the type of a list element or map entry with that of the preceding ones.
    fn join(&mut self, expr: &Expr, before: Option<Type>, mut of: Type) -> Type {
        if let Node::IfPresent(_) = &expr.kind {
            let (inner, optional) = of.unwrap_optional();
            if !optional && !of.is_dynamic() {
                self.mismatch(expr.offset, &Type::optional(of.clone()), &of);
            }
            of = inner.clone();
        }
        match before {
            None => of,
            Some(before) if before.is_compatible_with(&of) => {
                let max_size = before.max_size.max(of.max_size);
                if before.is_dynamic() { before } else { of }.with_max_size(max_size)
            }
            Some(_) if self.format_depth > 0 => Type::dynamic(),
            Some(before) => self.mismatch(expr.offset, &before, &of),
        }
    }

    fn list(&mut self, items: &[Expr]) -> CheckedExpr {
        let mut of = None;
        let mut sum = 10_u64;
        for item in items {
            let element = self.check(item);
            sum = sum.saturating_add(element.cost);
            of = Some(self.join(item, of, element.ty));
        }
        let list = Type::list(of.unwrap_or_else(Type::dynamic));
        checked(list.with_max_size(u64::try_from(items.len()).unwrap_or(u64::MAX)), sum)
    }

    fn map(&mut self, entries: &[(Expr, Expr)]) -> CheckedExpr {
        let mut keys = None;
        let mut values = None;
        let mut sum = 30_u64;
        for (key, value) in entries {
            let of_key = self.check(key);
            let of_value = self.check(value);
            sum = sum.saturating_add(of_key.cost).saturating_add(of_value.cost);
            keys = Some(self.join(key, keys, of_key.ty));
            values = Some(self.join(value, values, of_value.ty));
        }
        let of = [keys, values].map(|of| of.unwrap_or_else(Type::dynamic));
        let map = Type::new(CelTypeKind::Map(of.into()));
        checked(map.with_max_size(u64::try_from(entries.len()).unwrap_or(u64::MAX)), sum)
    }

    fn comprehension(&mut self, comprehension: &Comprehension) -> CheckedExpr {
        let Comprehension { kind, range: over, condition, body, has_two_variables: pairs } = comprehension;
        let range = self.check(over);
        if matches!(kind, MacroKind::OptMap | MacroKind::OptFlatMap) {
            let inner = range.ty.unwrap_optional().0.clone();
            let body = self.check_with_variables([inner], body);
            let of = if *kind == MacroKind::OptMap { Type::optional(body.ty) } else { body.ty };
            return checked(of, range.cost.saturating_mul(2).saturating_add(body.cost).saturating_add(12));
        }
        let [key, element] = self.iteration_types(over, &range.ty, *pairs);
        let variable = |step, of: &Type| checked_at(range.path.join(&step, self.root), of.clone(), 1);
        let sees_keys = !*pairs && !matches!(range.ty.kind, CelTypeKind::List(..));
        let last = variable(if sees_keys { SchemaPathStep::Key } else { SchemaPathStep::Item }, &element);
        let names: Vec<_> =
            pairs.then(|| variable(SchemaPathStep::Key, &key)).into_iter().chain([last]).collect();
        let visible = self.variables.len();
        self.variables.extend(names);
        let condition = condition.as_ref().map(|condition| (condition, self.check(condition)));
        let step = self.check(body);
        self.variables.truncate(visible);
        if let Some((expr, CheckedExpr { ty: of, .. })) = &condition {
            self.expect_bool(expr, of);
        }
        if matches!(kind, MacroKind::All | MacroKind::Exists | MacroKind::ExistsOne | MacroKind::Filter) {
            self.expect_bool(body, &step.ty);
        }
        let each = condition.map_or(0, |(_, found)| found.cost).saturating_add(step.cost);
        let (per_element, start) = macro_overhead(*kind);
        let cost = range.ty.max_size.saturating_mul(each.saturating_add(per_element)).saturating_add(start);
        let of = macro_result_type(*kind, &range.ty, key, element, step.ty);
        checked(of, cost.saturating_add(range.cost))
    }

    /// Returns the key or index type and the element type of the list or map that a macro iterates over.
    /// One-variable macros iterate over a map's keys.
    fn iteration_types(&mut self, over: &Expr, range: &Type, pairs: bool) -> [Type; 2] {
        match &range.kind {
            CelTypeKind::List(of, _) => [Type::int(), (**of).clone()],
            CelTypeKind::Map(of) if pairs => (**of).clone(),
            CelTypeKind::Map(of) => [of[0].clone(), of[0].clone()],
            _ if range.is_dynamic() => [Type::dynamic(), Type::dynamic()],
            _ => {
                let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                let error_type =
                    self.report_error(over.offset, format!("expression of type '{range}' {rule}"));
                [error_type.clone(), error_type]
            }
        }
    }
}

/// Returns a macro's overhead cost per element, and its one-time cost.
fn macro_overhead(kind: MacroKind) -> (u64, u64) {
    match kind {
        MacroKind::All => (3, 1),
        MacroKind::Exists => (4, 1),
        MacroKind::ExistsOne => (2, 2),
        MacroKind::Filter => (13, 11),
        MacroKind::TransformMap => (3, 31),
        MacroKind::TransformMapEntry => (2, 31),
        _ => (12, 11),
    }
}

/// Returns the result type of a macro.
fn macro_result_type(kind: MacroKind, range: &Type, key: Type, element: Type, body: Type) -> Type {
    match kind {
        MacroKind::All | MacroKind::Exists | MacroKind::ExistsOne => Type::bool(),
        MacroKind::Filter | MacroKind::SortBy => Type::list(element).with_max_size(range.max_size),
        MacroKind::TransformMap => {
            Type::new(CelTypeKind::Map([key, body].into())).with_max_size(range.max_size)
        }
        MacroKind::TransformMapEntry => body.with_max_size(range.max_size),
        _ => Type::list(body).with_max_size(range.max_size),
    }
}
