//! What an expression looks at.

use crate::ast::{Access, Expr, Kind};
use crate::environment::{Environment, Program};
use crate::value::Value;

impl Environment {
    /// Whether a program of this environment selects the named field of a variable, or tests for its presence.
    #[must_use]
    pub fn looks_at(&self, program: &Program, variable: &str, field: &str) -> bool {
        let is_variable = |expr: &Expr| {
            let Kind::Global(place) = expr.kind else { return false };
            self.variables.get(place).is_some_and(|(name, _)| **name == *variable)
        };
        any(&program.expr, &|expr| match &expr.kind {
            Kind::Has(of, name) => **name == *field && is_variable(of),
            Kind::Get(Access { of, key, .. }) => {
                matches!(&key.kind, Kind::Constant(Value::Text(name)) if **name == *field) && is_variable(of)
            }
            _ => false,
        })
    }
}

/// Whether something holds for an expression or for one in it.
fn any(expr: &Expr, holds: &dyn Fn(&Expr) -> bool) -> bool {
    let within = |inner: &Expr| any(inner, holds);
    holds(expr)
        || match &expr.kind {
            Kind::Constant(_) | Kind::Global(_) | Kind::Defined(_) | Kind::Variable(_) => false,
            Kind::Get(access) => within(&access.of) || within(&access.key),
            Kind::Has(of, _) | Kind::IfPresent(of) | Kind::Not(of) | Kind::Negate(of) => within(of),
            Kind::List(parts) | Kind::And(parts) | Kind::Or(parts) | Kind::Call(_, parts) => {
                parts.iter().any(within)
            }
            Kind::Map(entries) => entries.iter().any(|(key, value)| within(key) || within(value)),
            Kind::Struct(_, fields) => fields.iter().any(|(_, value)| within(value)),
            Kind::Conditional(parts) => parts.iter().any(within),
            Kind::Binary(_, parts) | Kind::Bind(parts) => parts.iter().any(within),
            Kind::Comprehension(comprehension) => {
                within(&comprehension.over)
                    || comprehension.condition.iter().any(within)
                    || within(&comprehension.body)
            }
        }
}

#[cfg(test)]
mod tests {
    use crate::{Environment, Type};

    #[test]
    fn an_expression_looks_at_some_fields() {
        let environment = Environment::new().with("claims", Type::map(Type::dynamic()));
        for (text, expected) in [
            ("claims.email", true),
            ("claims['email'] + 'x'", true),
            ("claims.?email.orValue('')", true),
            ("has(claims.email) ? 'a' : 'b'", true),
            ("claims.groups.map(g, g + claims.email)", true),
            ("claims.email_verified", false),
            ("'claims.email'", false),
            ("claims.other.email", false),
        ] {
            let program = environment.compile(text).unwrap();
            assert_eq!(environment.looks_at(&program, "claims", "email"), expected, "{text}");
        }
    }
}
