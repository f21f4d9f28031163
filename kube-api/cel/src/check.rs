//! The type of an expression and what it may cost.

use crate::ast::{Access, Comprehension, Expr, Kind as Node, Macro};
use crate::cost;
use crate::environment::Environment;
use crate::error::Fault;
use crate::functions::Function;
use crate::path::{Path, Step};
use crate::signatures;
use crate::types::{Kind, Type};
use crate::value::Value;

/// The type of an expression and the most that it costs, or everything that is wrong with it.
pub(crate) fn check(expr: &Expr, environment: &Environment) -> Result<(Type, u64), Vec<Fault>> {
    let root = environment.variables.iter().find(|(name, _)| &**name == "self").map(|(_, of)| of);
    let mut checker = Checker { environment, root, variables: Vec::new(), formatting: 0, faults: Vec::new() };
    let Found { of, cost, .. } = checker.check(expr);
    if checker.faults.is_empty() { Ok((of, cost)) } else { Err(checker.faults) }
}

struct Checker<'e> {
    environment: &'e Environment,
    /// The type of `self`.
    root: Option<&'e Type>,
    /// The macros' variables that are visible.
    variables: Vec<Found>,
    /// How many calls of `format` are around the expression. Within one, a list or map may mix types.
    formatting: usize,
    faults: Vec<Fault>,
}

/// What was found out about an expression.
#[derive(Clone)]
struct Found {
    of: Type,
    cost: u64,
    path: Path,
}

fn found(of: Type, cost: u64) -> Found {
    Found { of, cost, path: Path::default() }
}

fn found_at(path: Path, of: Type, cost: u64) -> Found {
    Found { of: path.bound(of), cost, path }
}

fn constant(value: &Value<'static>) -> Type {
    let size = |size: usize| u64::try_from(size).unwrap_or(u64::MAX);
    match value {
        Value::Null => Type::new(Kind::Null).at_most(1),
        Value::Bool(_) => Type::bool(),
        Value::Int(_) => Type::int(),
        Value::Uint(_) => Type::new(Kind::Uint),
        Value::Double(_) => Type::new(Kind::Double),
        Value::Text(text) => Type::text().at_most(size(text.chars().count())),
        Value::Pattern(regex) => Type::text().at_most(size(regex.as_str().chars().count())),
        Value::Bytes(bytes) => Type::new(Kind::Bytes).at_most(size(bytes.len())),
        Value::Type(_) => Type::new(Kind::Type),
        Value::Format(_) => Type::new(Kind::Named(signatures::FORMAT)),
        _ => Type::dynamic(),
    }
}

impl Checker<'_> {
    fn wrong(&mut self, at: usize, message: String) -> Type {
        self.faults.push(Fault::new(at, message));
        Type::new(Kind::Error)
    }

    fn mismatch(&mut self, at: usize, expected: &Type, actual: &Type) -> Type {
        self.wrong(at, format!("expected type '{expected}' but found '{actual}'"))
    }

    fn check(&mut self, expr: &Expr) -> Found {
        match &expr.kind {
            Node::Constant(value) => found(constant(value), 0),
            Node::Global(place) => {
                let declared = self.environment.variables.get(*place);
                let of = declared.map_or_else(Type::dynamic, |(_, of)| of.clone());
                found_at(Path::of(&of), of, 1)
            }
            Node::Defined(place) => {
                let definition = self.environment.definitions.get(*place);
                found(definition.map_or_else(Type::dynamic, |definition| definition.of.clone()), 2)
            }
            Node::Variable(place) => {
                self.variables.get(*place).cloned().unwrap_or_else(|| found(Type::dynamic(), 1))
            }
            Node::Get(access) => self.get(expr.at, access),
            Node::Has(of, name) => {
                let Found { of, cost, .. } = self.check(of);
                self.field(expr.at, &of, name);
                found(Type::bool(), cost)
            }
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Struct(name, fields) => {
                let cost =
                    fields.iter().fold(40, |sum: u64, (_, value)| sum.saturating_add(self.check(value).cost));
                found(Type::new(Kind::Struct(name.clone())), cost)
            }
            Node::IfPresent(inner) => self.check(inner),
            Node::Not(operand) => self.operator(expr.at, "!_", &[operand]),
            Node::Negate(operand) => self.operator(expr.at, "-_", &[operand]),
            Node::And(operands) | Node::Or(operands) => self.condition(operands),
            Node::Conditional(parts) => self.conditional(expr.at, parts),
            Node::Binary(operator, sides) => self.operator(expr.at, operator.name(), &[&sides[0], &sides[1]]),
            Node::Call(function, args) => self.call(expr.at, *function, args),
            Node::Comprehension(comprehension) => self.comprehension(comprehension),
            Node::Bind(parts) => {
                let value = self.check(&parts[0]);
                let body = self.with([value.of], &parts[1]);
                found(body.of, body.cost.saturating_add(value.cost).saturating_add(10))
            }
        }
    }

    fn with<const N: usize>(&mut self, variables: [Type; N], body: &Expr) -> Found {
        self.variables.extend(variables.map(|of| found(of, 1)));
        let found = self.check(body);
        self.variables.truncate(self.variables.len() - N);
        found
    }

    fn call(&mut self, at: usize, function: Function, args: &[Expr]) -> Found {
        let (name, method) = function.name();
        let name = if method { format!(".{name}") } else { name.to_owned() };
        let formats = usize::from(name == ".format");
        self.formatting += formats;
        let found = self.operator(at, &name, &args.iter().collect::<Vec<_>>());
        self.formatting -= formats;
        found
    }

    /// A function or an operator.
    fn operator(&mut self, at: usize, name: &str, operands: &[&Expr]) -> Found {
        let args: Vec<Found> = operands.iter().map(|operand| self.check(operand)).collect();
        let types: Vec<&Type> = args.iter().map(|arg| &arg.of).collect();
        let sum = args.iter().fold(0, |sum: u64, arg| sum.saturating_add(arg.cost));
        let Some(of) = signatures::result(name, &types) else {
            let shown: Vec<String> = types.iter().map(ToString::to_string).collect();
            let (name, shown) = match (name.strip_prefix('.'), shown.as_slice()) {
                (Some(name), [receiver, rest @ ..]) => (name, format!("{receiver}.({})", rest.join(", "))),
                _ => (name, format!("({})", shown.join(", "))),
            };
            let message = format!("found no matching overload for '{name}' applied to '{shown}'");
            return found(self.wrong(at, message), sum);
        };
        let literal = |operand: &&Expr| match &operand.kind {
            Node::Constant(Value::Int(number)) => u64::try_from(*number).ok(),
            Node::Constant(value) => Some(constant(value).most),
            _ => None,
        };
        let call = cost::Call { name, args: &types, literals: operands.iter().map(literal).collect() };
        found(call.sized(of), sum.saturating_add(call.cost()))
    }

    fn condition(&mut self, operands: &[Expr]) -> Found {
        let mut sum = 0_u64;
        for operand in operands {
            let Found { of, cost, .. } = self.check(operand);
            self.demand_truth(operand, &of);
            sum = sum.saturating_add(cost);
        }
        found(Type::bool(), sum)
    }

    fn demand_truth(&mut self, expr: &Expr, of: &Type) {
        if !of.agrees(&Type::bool()) {
            self.mismatch(expr.at, &Type::bool(), of);
        }
    }

    fn conditional(&mut self, at: usize, [condition, then, otherwise]: &[Expr; 3]) -> Found {
        let (condition, then, otherwise) = (self.check(condition), self.check(then), self.check(otherwise));
        let types = [&condition.of, &then.of, &otherwise.of];
        let Some(of) = signatures::result("_?_:_", &types) else {
            let [a, b, c] = types;
            let message = format!("found no matching overload for '_?_:_' applied to '({a}, {b}, {c})'");
            return found(self.wrong(at, message), condition.cost);
        };
        let most = then.of.most.max(otherwise.of.most);
        found(of.at_most(most), condition.cost.saturating_add(then.cost.max(otherwise.cost)))
    }

    fn get(&mut self, at: usize, access: &Access) -> Found {
        let target = self.check(&access.of);
        let (inner, was_optional) = target.of.unwrapped();
        let (of, step, cost) = match &access.key.kind {
            Node::Constant(Value::Text(name)) if access.field => {
                let is_free = !access.optional && (was_optional || inner.is_dynamic());
                (self.field(at, inner, name), Step::Field(name), u64::from(!is_free))
            }
            _ => {
                let key = self.check(&access.key);
                let of = match signatures::result("_[_]", &[inner, &key.of]) {
                    Some(of) => of,
                    None => {
                        let shown = format!("({}, {})", target.of, key.of);
                        self.wrong(at, format!("found no matching overload for '_[_]' applied to '{shown}'"))
                    }
                };
                (of, Step::Item, key.cost.saturating_add(1))
            }
        };
        let of = if was_optional || access.optional { Type::optional(of) } else { of };
        let path = if access.optional { Path::default() } else { target.path.then(&step, self.root) };
        found_at(path, of, target.cost.saturating_add(cost))
    }

    fn field(&mut self, at: usize, target: &Type, name: &str) -> Type {
        match &target.unwrapped().0.kind {
            Kind::Object(object) => match object.field(name) {
                Some(field) => field.of.clone(),
                None => self.wrong(at, format!("undefined field '{name}'")),
            },
            Kind::Map(of) => of[1].clone(),
            Kind::Dyn | Kind::Error | Kind::Param(_) | Kind::Struct(_) => Type::dynamic(),
            _ => self.wrong(at, format!("type '{target}' does not support field selection")),
        }
    }

    /// The type that an element or entry and those before it have together.
    fn join(&mut self, expr: &Expr, before: Option<Type>, mut of: Type) -> Type {
        if let Node::IfPresent(_) = &expr.kind {
            let (inner, optional) = of.unwrapped();
            if !optional && !of.is_dynamic() {
                self.mismatch(expr.at, &Type::optional(of.clone()), &of);
            }
            of = inner.clone();
        }
        match before {
            None => of,
            Some(before) if before.agrees(&of) => {
                let most = before.most.max(of.most);
                if before.is_dynamic() { before } else { of }.at_most(most)
            }
            Some(_) if self.formatting > 0 => Type::dynamic(),
            Some(before) => self.mismatch(expr.at, &before, &of),
        }
    }

    fn list(&mut self, items: &[Expr]) -> Found {
        let (mut of, mut sum) = (None, 10_u64);
        for item in items {
            let element = self.check(item);
            sum = sum.saturating_add(element.cost);
            of = Some(self.join(item, of, element.of));
        }
        let list = Type::list(of.unwrap_or_else(Type::dynamic));
        found(list.at_most(u64::try_from(items.len()).unwrap_or(u64::MAX)), sum)
    }

    fn map(&mut self, entries: &[(Expr, Expr)]) -> Found {
        let (mut keys, mut values, mut sum) = (None, None, 30_u64);
        for (key, value) in entries {
            let (of_key, of_value) = (self.check(key), self.check(value));
            sum = sum.saturating_add(of_key.cost).saturating_add(of_value.cost);
            keys = Some(self.join(key, keys, of_key.of));
            values = Some(self.join(value, values, of_value.of));
        }
        let of = [keys, values].map(|of| of.unwrap_or_else(Type::dynamic));
        let map = Type::new(Kind::Map(of.into()));
        found(map.at_most(u64::try_from(entries.len()).unwrap_or(u64::MAX)), sum)
    }

    fn comprehension(&mut self, comprehension: &Comprehension) -> Found {
        let Comprehension { kind, over, condition, body, pairs } = comprehension;
        let range = self.check(over);
        if matches!(kind, Macro::OptMap | Macro::OptFlatMap) {
            let inner = range.of.unwrapped().0.clone();
            let body = self.with([inner], body);
            let of = if *kind == Macro::OptMap { Type::optional(body.of) } else { body.of };
            return found(of, range.cost.saturating_mul(2).saturating_add(body.cost).saturating_add(12));
        }
        let [key, element] = self.steps(over, &range.of, *pairs);
        let variable = |step, of: &Type| found_at(range.path.then(&step, self.root), of.clone(), 1);
        let sees_keys = !*pairs && !matches!(range.of.kind, Kind::List(..));
        let last = variable(if sees_keys { Step::Key } else { Step::Item }, &element);
        let names: Vec<_> = pairs.then(|| variable(Step::Key, &key)).into_iter().chain([last]).collect();
        let visible = self.variables.len();
        self.variables.extend(names);
        let condition = condition.as_ref().map(|condition| (condition, self.check(condition)));
        let step = self.check(body);
        self.variables.truncate(visible);
        if let Some((expr, Found { of, .. })) = &condition {
            self.demand_truth(expr, of);
        }
        if matches!(kind, Macro::All | Macro::Exists | Macro::ExistsOne | Macro::Filter) {
            self.demand_truth(body, &step.of);
        }
        let each = condition.map_or(0, |(_, found)| found.cost).saturating_add(step.cost);
        let (around, start) = price(*kind);
        let cost = range.of.most.saturating_mul(each.saturating_add(around)).saturating_add(start);
        let of = made(*kind, &range.of, key, element, step.of);
        found(of, cost.saturating_add(range.cost))
    }

    /// The types of keys or indices, and of elements. What macros of one variable see of a map is its keys.
    fn steps(&mut self, over: &Expr, range: &Type, pairs: bool) -> [Type; 2] {
        match &range.kind {
            Kind::List(of, _) => [Type::int(), (**of).clone()],
            Kind::Map(of) if pairs => (**of).clone(),
            Kind::Map(of) => [of[0].clone(), of[0].clone()],
            _ if range.is_dynamic() => [Type::dynamic(), Type::dynamic()],
            _ => {
                let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                let wrong = self.wrong(over.at, format!("expression of type '{range}' {rule}"));
                [wrong.clone(), wrong]
            }
        }
    }
}

/// What a macro costs for each element besides what it evaluates, and once.
fn price(kind: Macro) -> (u64, u64) {
    match kind {
        Macro::All => (3, 1),
        Macro::Exists => (4, 1),
        Macro::ExistsOne => (2, 2),
        Macro::Filter => (13, 11),
        Macro::TransformMap => (3, 31),
        Macro::TransformMapEntry => (2, 31),
        _ => (12, 11),
    }
}

/// The type of what a macro makes.
fn made(kind: Macro, range: &Type, key: Type, element: Type, body: Type) -> Type {
    match kind {
        Macro::All | Macro::Exists | Macro::ExistsOne => Type::bool(),
        Macro::Filter | Macro::SortBy => Type::list(element).at_most(range.most),
        Macro::TransformMap => Type::new(Kind::Map([key, body].into())).at_most(range.most),
        Macro::TransformMapEntry => body.at_most(range.most),
        _ => Type::list(body).at_most(range.most),
    }
}
