//! What an expression is worth.

use std::sync::Arc;

use crate::ast::{Access, Expr, Kind};
use crate::authorizer::{Question, Ruling};
use crate::environment::{Environment, Program};
use crate::error::Failure;
use crate::functions::Function;
use crate::json::{self, Fields, Items};
use crate::parser::MAX_DEPTH;
use crate::scope::Scope;
use crate::structure::Struct;
use crate::value::Value;

pub(crate) type Evaluated<'d> = Result<Value<'d>, Failure>;

pub(crate) fn no_overload() -> Failure {
    Failure::Error("no such overload".to_owned())
}

/// Whether an expression in which no variable occurs has a value.
pub(crate) fn is_constant(expr: &Expr) -> bool {
    let (environment, mut budget) = (Environment::default(), crate::MAX_COST);
    Run::new(&mut Scope::new(&environment, Vec::new()), &mut budget).value(expr).is_ok()
}

/// The work of evaluating one node, in hundredths of a unit. Upstream charges nothing for constants and logic, and 1 for the rest.
const STEP: usize = 25;

/// An evaluation.
pub(crate) struct Run<'d, 's> {
    scope: &'s mut Scope<'d>,
    budget: &'s mut u64,
    /// What is paid for and not used yet, in hundredths of a unit.
    credit: usize,
    /// The values of the macros' variables that are visible.
    variables: Vec<Value<'d>>,
}

impl<'d, 's> Run<'d, 's> {
    pub(crate) fn new(scope: &'s mut Scope<'d>, budget: &'s mut u64) -> Self {
        Self { scope, budget, credit: 0, variables: Vec::new() }
    }
}

impl<'d> Run<'d, '_> {
    /// Pays for making so many bytes, where an element counts as ten. This bounds the memory.
    pub(crate) fn pay(&mut self, bytes: usize) -> Result<(), Failure> {
        self.work(bytes.saturating_mul(10))
    }

    /// Pays for reading so many bytes. At the price of making them, objects that upstream accepts would exceed the limit.
    pub(crate) fn work(&mut self, bytes: usize) -> Result<(), Failure> {
        let units = bytes.saturating_sub(self.credit).div_ceil(100);
        self.credit = units.saturating_mul(100).saturating_add(self.credit).saturating_sub(bytes);
        let cost = u64::try_from(units).unwrap_or(u64::MAX);
        match self.budget.checked_sub(cost) {
            Some(left) => {
                *self.budget = left;
                Ok(())
            }
            None => {
                *self.budget = 0;
                Err(Failure::TooDear)
            }
        }
    }

    pub(crate) fn ruling(&self, question: &Question) -> Option<Arc<Ruling>> {
        self.scope.ruling(question)
    }

    pub(crate) fn value(&mut self, expr: &Expr) -> Evaluated<'d> {
        self.work(STEP)?;
        match &expr.kind {
            Kind::Constant(value) => Ok(value.clone()),
            Kind::Global(place) => self.scope.values.get(*place).cloned().ok_or_else(no_overload),
            Kind::Defined(place) => self.defined(*place),
            Kind::Variable(place) => self.variables.get(*place).cloned().ok_or_else(no_overload),
            Kind::Get(access) => self.get(access),
            Kind::Has(of, field) => self.has(of, field),
            Kind::List(items) => self.list(items),
            Kind::Map(entries) => self.map(entries),
            Kind::Struct(name, fields) => self.structure(name, fields),
            Kind::IfPresent(inner) => self.value(inner),
            Kind::Not(operand) => match self.value(operand)? {
                Value::Bool(value) => Ok(Value::Bool(!value)),
                _ => Err(no_overload()),
            },
            Kind::Negate(operand) => negated(&self.value(operand)?),
            Kind::And(operands) => self.decide(operands.iter(), false, Self::value),
            Kind::Or(operands) => self.decide(operands.iter(), true, Self::value),
            Kind::Conditional(parts) => self.conditional(parts),
            Kind::Binary(operator, sides) => {
                let [left, right] = &**sides;
                let (left, right) = (self.value(left)?, self.value(right)?);
                self.binary(*operator, &left, &right)
            }
            Kind::Call(Function::Or, args) => self.either(args, false),
            Kind::Call(Function::OrValue, args) => self.either(args, true),
            Kind::Call(function, args) => {
                let args = self.values(args)?;
                function.call(self, &args)
            }
            Kind::Comprehension(comprehension) => self.comprehension(comprehension),
            Kind::Bind(parts) => {
                let [value, body] = &**parts;
                let value = self.value(value)?;
                self.with([value], body)
            }
        }
    }

    fn conditional(&mut self, parts: &[Expr; 3]) -> Evaluated<'d> {
        let [condition, then, otherwise] = parts;
        match self.value(condition)? {
            Value::Bool(true) => self.value(then),
            Value::Bool(false) => self.value(otherwise),
            _ => Err(no_overload()),
        }
    }

    /// What the environment defines, evaluated when it is first needed.
    fn defined(&mut self, place: usize) -> Evaluated<'d> {
        if let Some(Some(known)) = self.scope.defined.get(place) {
            return known.clone();
        }
        let environment = self.scope.environment;
        let definition = environment.definitions.get(place).ok_or_else(no_overload)?;
        let name = &definition.name;
        let outcome = match &definition.program {
            Err(error) => {
                Err(Failure::Error(format!("composited variable {name:?} fails to compile: {error}")))
            }
            Ok(program) => match self.computed(program) {
                Err(Failure::Error(text)) => {
                    Err(Failure::Error(format!("composited variable {name:?} fails to evaluate: {text}")))
                }
                Err(failure) => return Err(failure),
                Ok(value) => Ok(value),
            },
        };
        if let Some(known) = self.scope.defined.get_mut(place) {
            *known = Some(outcome.clone());
        }
        outcome
    }

    fn computed(&mut self, program: &Program) -> Evaluated<'d> {
        // What a long chain of definitions needs comes one after the other, so that it takes no deep stack.
        for needed in program.needs.iter().filter(|_| program.depth > MAX_DEPTH) {
            if let Err(failure @ (Failure::TooDear | Failure::Unanswered(_))) = self.defined(*needed) {
                return Err(failure);
            }
        }
        let variables = std::mem::take(&mut self.variables);
        let value = self.value(&program.expr);
        self.variables = variables;
        value
    }

    fn structure(&mut self, name: &Arc<str>, fields: &[(Arc<str>, Expr)]) -> Evaluated<'d> {
        let mut made = Vec::with_capacity(fields.len());
        for (field, of) in fields {
            let value = self.value(of)?;
            if let Some(value) = present(of, value, "field")? {
                made.push((Arc::clone(field), value));
            }
        }
        Ok(Value::Struct(Arc::new(Struct { name: Arc::clone(name), fields: made })))
    }

    fn values(&mut self, exprs: &[Expr]) -> Result<Vec<Value<'d>>, Failure> {
        exprs.iter().map(|expr| self.value(expr)).collect()
    }

    fn list(&mut self, items: &[Expr]) -> Evaluated<'d> {
        self.pay(5 * items.len())?;
        let mut list = Vec::with_capacity(items.len());
        for item in items {
            let value = self.value(item)?;
            if let Some(value) = present(item, value, "list element")? {
                list.push(value);
            }
        }
        Ok(Value::list(list))
    }

    fn map(&mut self, entries: &[(Expr, Expr)]) -> Evaluated<'d> {
        let mut map: Vec<(Value<'d>, Value<'d>)> = Vec::with_capacity(entries.len());
        for (key, of) in entries {
            let key = self.value(key)?;
            if !matches!(key, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Text(_)) {
                return Err("unsupported key type".to_owned().into());
            }
            let value = self.value(of)?;
            let Some(value) = present(of, value, "map entry")? else { continue };
            self.pay(size_of(&key).saturating_add(1).saturating_mul(map.len()))?;
            // The last of several equal keys counts.
            map.retain(|(other, _)| !other.equals(&key));
            map.push((key, value));
        }
        Ok(Value::Map(Arc::new(map)))
    }

    /// The first of two values if it is there, or else the second, which is evaluated only then. The answer is optional too, unless
    /// the value itself is `wanted`.
    fn either(&mut self, args: &[Expr], wanted: bool) -> Evaluated<'d> {
        let [first, second] = args else { return Err(no_overload()) };
        match (self.value(first)?, wanted) {
            (Value::Optional(Some(inner)), true) => Ok((*inner).clone()),
            (found @ Value::Optional(Some(_)), false) => Ok(found),
            (Value::Optional(None), true) => self.value(second),
            (Value::Optional(None), false) => match self.value(second)? {
                found @ Value::Optional(_) => Ok(found),
                _ => Err(no_overload()),
            },
            _ => Err(no_overload()),
        }
    }

    /// Evaluates with more variables.
    pub(crate) fn with<const N: usize>(&mut self, variables: [Value<'d>; N], body: &Expr) -> Evaluated<'d> {
        self.variables.extend(variables);
        let value = self.value(body);
        self.variables.truncate(self.variables.len() - N);
        value
    }

    /// Looks for an operand that is `decisive`; only if there is none do errors count.
    pub(crate) fn decide<T>(
        &mut self,
        operands: impl Iterator<Item = T>,
        decisive: bool,
        mut evaluate: impl FnMut(&mut Self, T) -> Evaluated<'d>,
    ) -> Evaluated<'d> {
        let mut first_error = None;
        for operand in operands {
            match evaluate(self, operand) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(decisive)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => _ = first_error.get_or_insert_with(no_overload),
                Err(failure @ (Failure::TooDear | Failure::Unanswered(_))) => return Err(failure),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        first_error.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    fn get(&mut self, access: &Access) -> Evaluated<'d> {
        let (of, key) = (self.value(&access.of)?, self.value(&access.key)?);
        // A chain that began with an optional value stays optional.
        let (of, optional) = match of {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => ((*inner).clone(), true),
            of => (of, access.optional),
        };
        self.pay_for_key(&of, &key)?;
        match (of.at(&key), optional) {
            (found, true) => Ok(Value::Optional(tested(&of, found)?.map(Arc::new))),
            (found, false) => found?.ok_or_else(|| missing(&of, &key)),
        }
    }

    fn has(&mut self, of: &Expr, field: &Arc<str>) -> Evaluated<'d> {
        let of = match self.value(of)? {
            Value::Optional(None) => return Ok(Value::Bool(false)),
            Value::Optional(Some(inner)) => (*inner).clone(),
            of => of,
        };
        if of.is_list() {
            return Err(no_overload());
        }
        let field = Value::text(Arc::clone(field));
        self.pay_for_key(&of, &field)?;
        Ok(Value::Bool(tested(&of, of.at(&field))?.is_some()))
    }

    /// A key is looked for among all of a map.
    fn pay_for_key(&mut self, of: &Value<'d>, key: &Value<'d>) -> Result<(), Failure> {
        match of {
            Value::Map(entries) => self.work(size_of(key).saturating_add(1).saturating_mul(entries.len())),
            _ => Ok(()),
        }
    }
}

/// The outcome of a presence test. What has neither fields nor items, such as `null`, simply lacks them all.
fn tested<'d>(of: &Value<'d>, found: Result<Option<Value<'d>>, String>) -> Result<Option<Value<'d>>, String> {
    if matches!(of, Value::Foreign(..)) { found } else { Ok(found.unwrap_or_default()) }
}

/// The value of an element or an entry; nothing if that is optional and not there.
fn present<'d>(expr: &Expr, value: Value<'d>, what: &str) -> Result<Option<Value<'d>>, Failure> {
    match (&expr.kind, value) {
        (Kind::IfPresent(_), Value::Optional(inner)) => Ok(inner.map(|inner| (*inner).clone())),
        (Kind::IfPresent(_), _) => {
            Err(format!("cannot initialize optional {what} from non-optional value").into())
        }
        (_, value) => Ok(Some(value)),
    }
}

fn negated<'d>(value: &Value<'d>) -> Evaluated<'d> {
    let overflow = |what: &str| Failure::Error(format!("{what} overflow"));
    Ok(match value {
        Value::Int(value) => Value::Int(value.checked_neg().ok_or_else(|| overflow("integer"))?),
        Value::Double(value) => Value::Double(-value),
        Value::Duration(span) => Value::Duration(span.checked_neg().ok_or_else(|| overflow("duration"))?),
        _ => return Err(no_overload()),
    })
}

/// Bytes and elements, to bound the work of comparing. A list in which others occur again and again is larger than the memory it
/// takes, so counting has an end, and what goes beyond it gets a size that no expression may read.
pub(crate) fn size_of(value: &Value<'_>) -> usize {
    const END: usize = 20_000_000;
    const UNREADABLE: usize = 200 * crate::MAX_COST as usize;
    let mut left = END;
    count(value, &mut left);
    if left == 0 { UNREADABLE } else { END - left }
}

fn count(value: &Value<'_>, left: &mut usize) {
    let own = match value {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Url(url) => url.len(),
        Value::Items(Items { items, .. }) => {
            items.iter().for_each(|item| json::count(item, left));
            10 * items.len()
        }
        Value::Fields(Fields { map, .. }) => {
            map.values().for_each(|value| json::count(value, left));
            20 * map.len()
        }
        Value::List(items) => 10 * items.len(),
        // Each entry is looked for among all.
        Value::Map(entries) => 20_usize.saturating_mul(entries.len()).saturating_mul(entries.len()),
        _ => 0,
    };
    *left = left.saturating_sub(own);
    let inside: &mut dyn Iterator<Item = &Value<'_>> = match value {
        Value::List(items) => &mut items.iter(),
        Value::Map(entries) => &mut entries.iter().flat_map(|(key, value)| [key, value]),
        Value::Optional(Some(inner)) => &mut std::iter::once(&**inner),
        _ => return,
    };
    for inner in inside {
        if *left == 0 {
            return;
        }
        count(inner, left);
    }
}

fn missing(of: &Value<'_>, key: &Value<'_>) -> Failure {
    let text = match (of, key) {
        (Value::List(_) | Value::Items(_), Value::Int(index)) => format!("index out of bounds: {index}"),
        (_, Value::Text(key)) => format!("no such key: {key}"),
        (_, Value::Int(key)) => format!("no such key: {key}"),
        _ => "no such key".to_owned(),
    };
    Failure::Error(text)
}
