//! The CEL interpreter: evaluates an AST within a cost budget.

use std::sync::{Arc, LazyLock};

use crate::MAX_COST;
use crate::error::Failure;
use crate::interpreter::scope::Scope;
use crate::program::ast::{BinaryOperator, Expr, ExprKind, MAX_DEPTH, MemberAccess};
use crate::program::builtin::BuiltinFunction;
use crate::program::environment::{Environment, Program};
use crate::scalars::authorizer::{AuthorizerCheck, AuthorizerDecision};
use crate::values::size::value_size;
use crate::values::structure::StructValue;
use crate::values::value::Value;

pub(crate) type EvalResult<'d> = Result<Value<'d>, Failure>;
/// The value of a key, if it is present, or the reason why it cannot be read.
type Lookup<'d> = Result<Option<Value<'d>>, Failure>;

pub(crate) fn no_overload() -> Failure {
    Failure::NoSuchOverload
}

impl<'d> Scope<'d> {
    /// Evaluates a program. Its cost, at most [`MAX_COST`], is deducted from `budget`; a budget of 0 afterwards means
    /// that the budget was exhausted.
    ///
    /// # Errors
    /// Returns a [`Failure`] on a runtime error, when the cost limit is exceeded, or when an authorization
    /// decision is missing.
    pub fn evaluate(&mut self, program: &Program, budget: &mut u64) -> Result<Value<'d>, Failure> {
        let allowed = (*budget).min(MAX_COST);
        let mut remaining = allowed;
        let result = Evaluator::new(self, &mut remaining).eval(&program.expr);
        *budget -= allowed - remaining;
        result
    }
}

/// Evaluates an expression without variables.
pub(crate) fn evaluate_constant(expr: &Expr) -> EvalResult<'static> {
    static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| Environment::new().lenient());
    let mut budget = MAX_COST;
    Evaluator::new(&mut Scope::new(&ENVIRONMENT, Vec::new()), &mut budget).eval(expr)
}

/// The cost of evaluating one AST node, in hundredths of a cost unit. Upstream charges nothing for constants
/// and logical operators, and 1 for other nodes.
const NODE_COST: usize = 25;
/// One unit of the budget, in the hundredths in which the evaluator counts.
const COST_UNIT: usize = 100;
/// The cost of allocating one byte, in hundredths of a cost unit.
const ALLOCATED_BYTE_COST: usize = 10;
/// The number of bytes that an element of a list or map counts as. Allocating one thus costs one unit.
pub(crate) const ELEMENT_BYTES: usize = 10;
/// The number of bytes that an element of a list literal counts as, in addition to the cost of evaluating it.
const LITERAL_ELEMENT_BYTES: usize = 5;
/// The longest key that is looked up for free, which is longer than any label's.
const FREE_KEY_BYTES: usize = 320;

/// The state of one evaluation of a CEL expression.
pub(crate) struct Evaluator<'d, 's> {
    scope: &'s mut Scope<'d>,
    budget: &'s mut u64,
    /// Cost that has been deducted from the budget but not used yet, in hundredths of a cost unit.
    credit: usize,
    /// The values of the comprehension and `cel.bind` variables in scope.
    locals: Vec<Value<'d>>,
}

impl<'d, 's> Evaluator<'d, 's> {
    pub(crate) fn new(scope: &'s mut Scope<'d>, budget: &'s mut u64) -> Self {
        Self { scope, budget, credit: 0, locals: Vec::new() }
    }
}

impl<'d> Evaluator<'d, '_> {
    /// Charges whole units of the budget.
    pub(crate) fn charge_units(&mut self, units: usize) -> Result<(), Failure> {
        self.charge_read(units.saturating_mul(COST_UNIT))
    }

    /// Charges the budget for allocating `bytes` bytes. This bounds memory use.
    pub(crate) fn charge_alloc(&mut self, bytes: usize) -> Result<(), Failure> {
        self.charge_read(bytes.saturating_mul(ALLOCATED_BYTE_COST))
    }

    /// Charges the budget for reading `bytes` bytes, at a hundredth of a cost unit each. Reading is cheaper than
    /// allocating, because objects that upstream accepts would otherwise exceed the cost limit.
    pub(crate) fn charge_read(&mut self, bytes: usize) -> Result<(), Failure> {
        // The budget is in whole units, so the rest of the last one is kept for the next charge.
        let units = bytes.saturating_sub(self.credit).div_ceil(COST_UNIT);
        self.credit = units.saturating_mul(COST_UNIT).saturating_add(self.credit).saturating_sub(bytes);
        let cost = u64::try_from(units).unwrap_or(u64::MAX);
        match self.budget.checked_sub(cost) {
            Some(remaining) => {
                *self.budget = remaining;
                Ok(())
            }
            None => {
                *self.budget = 0;
                Err(Failure::CostLimitExceeded)
            }
        }
    }

    pub(crate) fn authorization_decision(
        &self,
        question: &AuthorizerCheck,
    ) -> Option<Arc<AuthorizerDecision>> {
        self.scope.authorization_decision(question)
    }

    pub(crate) fn eval(&mut self, expr: &Expr) -> EvalResult<'d> {
        self.charge_read(NODE_COST)?;
        match &expr.kind {
            ExprKind::Constant(value) => Ok(value.clone()),
            ExprKind::Global(index) => self.scope.values.get(*index).cloned().ok_or_else(no_overload),
            ExprKind::Defined(index) => self.eval_composited_variable(*index),
            ExprKind::Variable(index) => self.locals.get(*index).cloned().ok_or_else(no_overload),
            ExprKind::Get(access) => self.eval_access(access),
            ExprKind::Has(of, field) => self.eval_has(of, field),
            ExprKind::List(items) => self.eval_list(items),
            ExprKind::Map(entries) => self.eval_map(entries),
            ExprKind::Struct(name, fields) => self.eval_struct(name, fields),
            ExprKind::IfPresent(inner) => self.eval(inner),
            ExprKind::Not(operand) => match self.eval(operand)? {
                Value::Bool(value) => Ok(Value::Bool(!value)),
                _ => Err(no_overload()),
            },
            ExprKind::Negate(operand) => negate(&self.eval(operand)?),
            ExprKind::And(operands) => self.short_circuit(operands.iter(), false, Self::eval),
            ExprKind::Or(operands) => self.short_circuit(operands.iter(), true, Self::eval),
            ExprKind::Conditional(parts) => self.eval_conditional(parts),
            // Upstream does not evaluate the left side, so its errors do not count.
            ExprKind::Binary(BinaryOperator::In, sides) if is_empty_list(&sides[1]) => Ok(Value::Bool(false)),
            ExprKind::Binary(operator, sides) => {
                let [left, right] = &**sides;
                let left = self.eval(left)?;
                let right = self.eval(right)?;
                self.eval_binary(*operator, &left, &right)
            }
            ExprKind::Call(function @ (BuiltinFunction::Or | BuiltinFunction::OrValue), args) => {
                self.eval_optional_or(*function, args)
            }
            ExprKind::Call(function, args) => {
                let args = self.eval_all(args)?;
                function.call(self, &args)
            }
            ExprKind::Comprehension(comprehension) => self.eval_comprehension(comprehension),
            ExprKind::Bind(parts) => {
                let [value, body] = &**parts;
                let value = self.eval(value)?;
                self.eval_with_locals([value], body)
            }
        }
    }

    fn eval_conditional(&mut self, parts: &[Expr; 3]) -> EvalResult<'d> {
        let [condition, then, otherwise] = parts;
        match self.eval(condition)? {
            Value::Bool(true) => self.eval(then),
            Value::Bool(false) => self.eval(otherwise),
            _ => Err(no_overload()),
        }
    }

    /// Returns the value of a composited variable, which is evaluated on first use and then cached.
    fn eval_composited_variable(&mut self, index: usize) -> EvalResult<'d> {
        if let Some(Some(cached)) = self.scope.composited_values.get(index) {
            return cached.clone();
        }
        let environment = self.scope.environment;
        let definition = environment.definitions.get(index).ok_or_else(no_overload)?;
        let name = &definition.name;
        let result = match &definition.program {
            Err(error) => {
                Err(Failure::Error(format!("composited variable {name:?} fails to compile: {error}")))
            }
            Ok(program) => match self.eval_program(program) {
                Ok(value) => Ok(value),
                // This is not the variable's own result, so it is not cached.
                Err(failure) if failure.aborts_evaluation() => return Err(failure),
                Err(failure) => {
                    Err(Failure::Error(format!("composited variable {name:?} fails to evaluate: {failure}")))
                }
            },
        };
        if let Some(cached) = self.scope.composited_values.get_mut(index) {
            *cached = Some(result.clone());
        }
        result
    }

    fn eval_program(&mut self, program: &Program) -> EvalResult<'d> {
        // Evaluate a long chain of dependencies iteratively, to avoid deep recursion.
        if program.depth > MAX_DEPTH {
            for needed in &program.dependencies {
                // Any other failure is cached, and counts only if the program uses the variable.
                if let Err(failure) = self.eval_composited_variable(*needed)
                    && failure.aborts_evaluation()
                {
                    return Err(failure);
                }
            }
        }

        // The program indexes its local variables from zero, so it must not see the caller's.
        let variables = std::mem::take(&mut self.locals);
        let value = self.eval(&program.expr);
        self.locals = variables;
        value
    }

    fn eval_struct(&mut self, name: &Arc<str>, fields: &[(Arc<str>, Expr)]) -> EvalResult<'d> {
        let mut evaluated = Vec::with_capacity(fields.len());
        for (field, expr) in fields {
            let value = self.eval(expr)?;
            if let Some(value) = unwrap_optional_entry(expr, value, "field")? {
                evaluated.push((Arc::clone(field), value));
            }
        }

        let object = StructValue { name: Arc::clone(name), fields: evaluated };
        object.check_field_types()?;
        Ok(Value::Struct(Arc::new(object)))
    }

    fn eval_all(&mut self, exprs: &[Expr]) -> Result<Vec<Value<'d>>, Failure> {
        exprs.iter().map(|expr| self.eval(expr)).collect()
    }

    fn eval_list(&mut self, items: &[Expr]) -> EvalResult<'d> {
        self.charge_alloc(LITERAL_ELEMENT_BYTES * items.len())?;
        let mut list = Vec::with_capacity(items.len());
        for item in items {
            let value = self.eval(item)?;
            if let Some(value) = unwrap_optional_entry(item, value, "list element")? {
                list.push(value);
            }
        }
        Ok(Value::list(list))
    }

    fn eval_map(&mut self, entries: &[(Expr, Expr)]) -> EvalResult<'d> {
        let mut map: Vec<(Value<'d>, Value<'d>)> = Vec::with_capacity(entries.len());
        for (key, expr) in entries {
            let key = self.eval(key)?;
            if !matches!(key, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Text(_)) {
                return Err("unsupported key type".to_owned().into());
            }
            let value = self.eval(expr)?;
            let Some(value) = unwrap_optional_entry(expr, value, "map entry")? else { continue };

            // For duplicate keys, the last value wins, so each key is compared with all earlier ones.
            self.charge_alloc(value_size(&key).saturating_add(1).saturating_mul(map.len()))?;
            map.retain(|(other, _)| !other.equals(&key));
            map.push((key, value));
        }
        Ok(Value::Map(Arc::new(map)))
    }

    /// Evaluates `or` or `orValue`. The second argument is evaluated only if the first is `optional.none()`. As
    /// upstream, neither has to be an optional.
    fn eval_optional_or(&mut self, function: BuiltinFunction, args: &[Expr]) -> EvalResult<'d> {
        let [first, second] = args else { return Err(no_overload()) };
        match self.eval(first)? {
            Value::Optional(None) => self.eval(second),
            Value::Optional(Some(inner)) if function == BuiltinFunction::OrValue => Ok((*inner).clone()),
            found => Ok(found),
        }
    }

    /// Evaluates `body` with additional local variables in scope.
    pub(crate) fn eval_with_locals<const N: usize>(
        &mut self,
        variables: [Value<'d>; N],
        body: &Expr,
    ) -> EvalResult<'d> {
        self.locals.extend(variables);
        let value = self.eval(body);
        self.locals.truncate(self.locals.len() - N);
        value
    }

    /// Evaluates operands until one equals `decisive`, as `&&` and `||` do. An operand's error is returned
    /// only if no operand short-circuits.
    pub(crate) fn short_circuit<T>(
        &mut self,
        operands: impl Iterator<Item = T>,
        decisive: bool,
        mut evaluate: impl FnMut(&mut Self, T) -> EvalResult<'d>,
    ) -> EvalResult<'d> {
        let mut first_error = None;
        for operand in operands {
            let error = match evaluate(self, operand) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(decisive)),
                Ok(Value::Bool(_)) => continue,
                Ok(_) => no_overload(),
                Err(failure) if failure.aborts_evaluation() => return Err(failure),
                Err(error) => error,
            };
            first_error.get_or_insert(error);
        }

        match first_error {
            Some(error) => Err(error),
            None => Ok(Value::Bool(!decisive)),
        }
    }

    fn eval_access(&mut self, access: &MemberAccess) -> EvalResult<'d> {
        let operand = self.eval(&access.target)?;
        let key = self.eval(&access.key)?;
        // Optional chaining: a selection on an optional value yields an optional value.
        let (operand, optional) = match operand {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => ((*inner).clone(), true),
            operand => (operand, access.optional),
        };
        let found = presence_result(&operand, self.lookup(&operand, &key)?)?;
        if optional {
            return Ok(Value::Optional(found.map(Arc::new)));
        }
        found.ok_or_else(|| missing_key_error(&operand, &key))
    }

    fn eval_has(&mut self, operand: &Expr, field: &Arc<str>) -> EvalResult<'d> {
        let operand = match self.eval(operand)? {
            Value::Optional(None) => return Ok(Value::Bool(false)),
            Value::Optional(Some(inner)) => (*inner).clone(),
            operand => operand,
        };
        if operand.is_list() {
            return Err(no_overload());
        }
        let field = Value::text(Arc::clone(field));
        Ok(Value::Bool(presence_result(&operand, self.lookup(&operand, &field)?)?.is_some()))
    }

    /// Charges for a key lookup, which is a linear scan in a map built by the expression.
    fn charge_key_lookup(&mut self, operand: &Value<'d>, key: &Value<'d>) -> Result<(), Failure> {
        let scanned = match operand {
            Value::Map(entries) => entries.len(),
            Value::Struct(object) => object.fields.len(),
            // Upstream charges nothing for a key's length, so only keys longer than any label's are charged here.
            _ => return self.charge_read(value_size(key).saturating_sub(FREE_KEY_BYTES)),
        };
        self.charge_read(value_size(key).saturating_add(1).saturating_mul(scanned.max(1)))
    }

    /// Charges for taking the elements of a JSON list or map of bytes, which decodes each into a new buffer.
    pub(crate) fn charge_decoding(&mut self, collection: &Value<'d>) -> Result<(), Failure> {
        if collection.has_encoded_elements() { self.charge_read(value_size(collection)) } else { Ok(()) }
    }

    /// Looks up a key, and charges for the search and for decoding the value.
    pub(crate) fn lookup(&mut self, operand: &Value<'d>, key: &Value<'d>) -> Result<Lookup<'d>, Failure> {
        self.charge_key_lookup(operand, key)?;
        let found = operand.lookup(key);
        if let (Value::Items(_) | Value::Fields(_), Ok(Some(Value::Bytes(decoded)))) = (operand, &found) {
            self.charge_read(decoded.len())?;
        }
        Ok(found)
    }
}

fn is_empty_list(expr: &Expr) -> bool {
    matches!(&expr.kind, ExprKind::List(items) if items.is_empty())
}

/// Returns the result of a presence test. On a value without fields or items, such as `null`, every field is
/// absent rather than an error.
fn presence_result<'d>(operand: &Value<'d>, found: Lookup<'d>) -> Lookup<'d> {
    match operand {
        // A foreign object fails only for an entry that exists and cannot be read.
        Value::Foreign(..) => found,
        _ => Ok(found.unwrap_or_default()),
    }
}

/// Unwraps an optional element or entry (`?x`) of a literal; `None` if it is absent. Other values are
/// returned unchanged.
fn unwrap_optional_entry<'d>(
    expr: &Expr,
    value: Value<'d>,
    what: &str,
) -> Result<Option<Value<'d>>, Failure> {
    match (&expr.kind, value) {
        (ExprKind::IfPresent(_), Value::Optional(inner)) => Ok(inner.map(|inner| (*inner).clone())),
        (ExprKind::IfPresent(_), _) => {
            Err(format!("cannot initialize optional {what} from non-optional value").into())
        }
        (_, value) => Ok(Some(value)),
    }
}

fn negate<'d>(value: &Value<'d>) -> EvalResult<'d> {
    let overflow = |what: &str| Failure::Error(format!("{what} overflow"));
    Ok(match value {
        Value::Int(value) => Value::Int(value.checked_neg().ok_or_else(|| overflow("integer"))?),
        Value::Double(value) => Value::Double(-value),
        Value::Duration(nanos) => Value::Duration(nanos.checked_neg().ok_or_else(|| overflow("duration"))?),
        _ => return Err(no_overload()),
    })
}

fn missing_key_error(operand: &Value<'_>, key: &Value<'_>) -> Failure {
    let text = match (operand, key) {
        (Value::List(_) | Value::Items(_), Value::Int(index)) => format!("index out of bounds: {index}"),
        (_, Value::Text(key)) => format!("no such key: {key}"),
        (_, Value::Int(key)) => format!("no such key: {key}"),
        _ => "no such key".to_owned(),
    };
    Failure::Error(text)
}
