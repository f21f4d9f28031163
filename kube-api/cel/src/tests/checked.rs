//! Tests of type checking, cost estimation and cost limits.

use serde_json::json;

use crate::compiler::check::signatures;
use crate::program::builtin::{BuiltinFunction, CallStyle};
use crate::program::environment::Strictness;
use crate::{Environment, Scope, Type, Value};

fn environment() -> Environment {
    strict_environment().lenient()
}

fn strict_environment() -> Environment {
    let schema = json!({"type": "object", "properties": {
        "n": {"type": "integer"},
        "s": {"type": "string", "maxLength": 10},
        "o": {"type": "object", "properties": {"s": {"type": "string"}}},
        "m": {"type": "object", "additionalProperties": {"type": "string"}},
        "l": {"type": "array", "maxItems": 5, "items": {"type": "integer"}},
        "u": {"type": "array", "items": {"type": "string"}},
    }});
    Environment::new().with("self", Type::of_schema(&schema, false).unwrap()).with("any", Type::dynamic())
}

#[test]
fn compile_errors_report_line_and_column() {
    for (expression, expected) in [
        ("self.z == 100", "1:5: undefined field 'z'"),
        ("self.n > '1'", "1:8: found no matching overload for '_>_' applied to '(int, string)'"),
        ("'a' + self.n == ''", "1:5: found no matching overload for '_+_' applied to '(string, int)'"),
        ("self.s.contains(1)", "1:16: found no matching overload for 'contains' applied to 'string.(int)'"),
        ("self.n && true", "1:5: expected type 'bool' but found 'int'"),
        ("self.l.all(x, x == 'a')", "1:17: found no matching overload for '_==_' applied to '(int, string)'"),
        (
            "self.n.all(x, true)",
            "1:5: expression of type 'int' cannot be range of a comprehension (must be list, map, or dynamic)",
        ),
        ("[1, 'a'].size() == 2", "1:5: expected type 'int' but found 'string'"),
        ("self.n.x == 1", "1:7: type 'int' does not support field selection"),
        (
            "self.o == self.m",
            "1:8: found no matching overload for '_==_' applied to '(object.o, map(string, string))'",
        ),
        ("self.nothing()", "1:13: undeclared reference to 'nothing' (in container '')"),
        ("nothing", "1:1: undeclared reference to 'nothing' (in container '')"),
        ("self = 42", "1:6: Syntax error: extraneous input '='"),
        ("1 +", "1:4: Syntax error: mismatched input '<EOF>'"),
        ("true &&\n self.z", "2:6: undefined field 'z'"),
    ] {
        let error = environment().compile(expression).map(drop).expect_err(expression).to_string();
        assert!(error.starts_with(&format!("ERROR: <input>:{expected}\n")), "{expression}: {error}");
    }
    let error = environment().compile("'ä' == self.s && self.z").unwrap_err().to_string();
    assert_eq!(
        error,
        "ERROR: <input>:1:22: undefined field 'z'\n | 'ä' == self.s && self.z\n | .\u{ff0e}...................^"
    );
    let both = environment().compile("self.n == 'a' || self.s == 1").unwrap_err().to_string();
    assert_eq!(both.matches("ERROR").count(), 2);
}

#[test]
fn type_checker_infers_result_types() {
    for (expression, expected) in [
        ("self.n + 1", "int"),
        ("self.l.map(x, string(x))", "list(string)"),
        ("self.l.filter(x, x > 1).size() > 0 ? 'a' : self.s", "string"),
        ("self.m.all(k, v, k == v) && self.m['a'] == self.m.b && 'a' in self.m && 1 in self.l", "bool"),
        ("self.?o.?s", "optional_type(string)"),
        ("self.?s.orValue('a')", "string"),
        ("self.u.transformMap(i, s, s.size())", "map(int, int)"),
        ("any.x.y + 1 > any.z || any == null || any in [1, 2] || any.exists(x, x)", "bool"),
        ("[] + self.l == [1] && {} == self.m && size([]) == 0", "bool"),
        ("quantity('1Gi').add(1).compareTo(quantity('1')) > 0 && ip('::1').family() == 6", "bool"),
        ("self.l.sum() + self.l.max() + [1, 2].first().orValue(0)", "int"),
        ("optional.of(self.n).optMap(n, n + 1)", "optional_type(int)"),
        ("'%d'.format([self.n]) + self.s.split(',').join('-') + type(self.n) == ''", ""),
        ("cel.bind(x, self.l, x.size() + x[0]) < 2.5", "bool"),
    ] {
        let found = environment().compile(expression).map(|program| program.result().to_string());
        assert_eq!(found.unwrap_or_default(), expected, "{expression}");
    }
}

#[test]
fn every_function_has_type_signatures() {
    for function in BuiltinFunction::ALL {
        let prefix = if function.style() == CallStyle::Method { "." } else { "" };
        let name = format!("{prefix}{}", function.name());
        for count in function.argument_counts() {
            assert!(
                signatures::overloads(&name, *count, Strictness::Lenient).count() > 0,
                "{function:?}, {count}"
            );
        }
    }
}

#[test]
fn checker_widens_to_most_general_type() {
    for environment in [environment(), strict_environment()] {
        for (expression, expected) in [
            ("true ? null : any.x", "dyn"),
            ("true ? 1 : any", "dyn"),
            ("true ? [1] : [any]", "list(dyn)"),
            ("true ? self.o : null", "object.o"),
            ("any + [1]", "list(int)"),
            ("any + any", "dyn"),
            ("type(self.l)", "type(list(int))"),
        ] {
            assert_eq!(
                environment.compile(expression).unwrap().result().to_string(),
                expected,
                "{expression}"
            );
        }
    }
}

#[test]
fn strict_checks_refuse_what_lenient_ones_accept() {
    for (expression, expected) in [
        ("[1, any]", "expected type 'int' but found 'dyn'"),
        ("{'a': self.o, 'b': null}", "expected type 'object.o' but found 'null'"),
        ("([] + [1])[0] == 'a'", "found no matching overload for '_==_' applied to '(int, string)'"),
        ("self.u.sum()", "found no matching overload for 'sum' applied to 'list(string).()'"),
        ("-duration('1s')", "found no matching overload for '-_' applied to '(duration)'"),
        ("quantity('1').sign()", "found no matching overload for 'sign' applied to 'kubernetes.Quantity.()'"),
        (
            "'%d'.format([self.s])",
            "error during formatting: decimal clause can only be used on integers, was given string",
        ),
        ("'%s'.format([1, 2])", "too many arguments supplied to string.format (expected 1, got 2)"),
        ("'%s %s'.format([1])", "index 1 out of range"),
        ("int('one')", "type conversion error from 'string' to 'int'"),
        ("has(self.m['a'])", "invalid argument to has() macro"),
        ("cel.bind(a, 1, a)", "undeclared reference to 'cel' (in container '')"),
        ("self.l.existsOne(a, true)", "undeclared reference to 'existsOne' (in container '')"),
        ("jsonpatch.escapeKey('a')", "undeclared reference to 'jsonpatch' (in container '')"),
    ] {
        assert!(environment().compile(expression).is_ok(), "{expression}");
        assert_eq!(strict_environment().compile(expression).unwrap_err().message(), expected);
    }
}

#[test]
fn composited_variables_are_an_object() {
    let mut environment = Environment::new();
    environment.define("one", "1").unwrap();
    environment.define("fails", "1 / 0").unwrap();
    let evaluate = |expression| {
        let program = environment.compile(expression).unwrap();
        Scope::new(&environment, Vec::new())
            .evaluate(&program, &mut 100)
            .map(|value| matches!(value, Value::Bool(true)))
    };

    assert_eq!(evaluate("has(variables.one) && variables.?one.orValue(0) == 1"), Ok(true));
    assert!(evaluate("has(variables.fails)").is_err());
    assert_eq!(environment.compile("has(variables.two)").unwrap_err().message(), "undefined field 'two'");
}

#[test]
fn sum_of_empty_list_has_type_of_its_elements() {
    let environment = Environment::new().lenient();
    let program = environment.compile("[1.5].filter(x, false).sum() + 1.0 == 1.0").unwrap();
    assert!(matches!(
        Scope::new(&environment, Vec::new()).evaluate(&program, &mut 100),
        Ok(Value::Bool(true))
    ));
}

#[test]
fn cost_estimate_uses_schema_size_limits() {
    let cost = |expression: &str| environment().compile(expression).unwrap().estimated_max_cost();
    for (expression, expected) in [
        ("self.l.all(x, x > 1)", 28),
        ("self.s == 'a' && self.n > 1", 6),
        ("self.s.matches('^[a-z]+$')", 12),
        ("sets.contains(self.l, self.l)", 30),
        // An item of a computed list gets the size of `self`, which is 0.
        ("self.s.split('/')[0].lowerAscii() == ''", 11),
    ] {
        assert_eq!(cost(expression), expected, "{expression}");
    }

    assert!(cost("self.u.all(x, x == 'constant')") > 1_000_000);
    assert!(cost("self.u.all(x, self.u.all(y, x == y))") > 1_000_000_000_000);
    assert!(cost("'n is ' + string(self.n)") > 1_000_000_000_000);
}

#[test]
fn regex_functions_follow_go_semantics() {
    let many = format!("[{}true].all(x, x)", r"'abc'.matches(r'^[\w-.]{1,253}$'), ".repeat(60));
    super::check(&[
        (&many, "true"),
        (r"'größe'.matches(r'^\w+$')", "false"),
        (r"'a٣1'.find(r'\d') == '1'", "true"),
    ]);
}

#[test]
fn reserved_word_field_resolves_with_or_without_escaping() {
    let schema =
        json!({"type": "object", "properties": {"namespace": {"type": "string"}, "if": {"type": "string"}}});
    let of = Type::of_schema(&schema, false).unwrap();
    let data = json!({"namespace": "n"});
    let environment = Environment::new().lenient().with("self", of.clone());
    let program =
        environment.compile("self.namespace == self.__namespace__ && has(self.namespace) && !has(self.if)");
    let mut scope = Scope::new(&environment, vec![Value::typed(&data, &of)]);
    assert!(matches!(scope.evaluate(&program.unwrap(), &mut 100), Ok(Value::Bool(true))));
}

#[test]
fn cel_edge_cases_match_upstream() {
    super::check(&[
        ("'%e %.1f'.format([-0.0, -0.0]) == '0.000000×10⁰⁰ 0.0'", "true"),
        ("'ta©o©αT'.lastIndexOf('©', 3) == 2", "true"),
        ("{'a': null}.?a.b.hasValue() || has({'a': null}.a.b) || has(data.name.b)", "false"),
        (r#"'%s'.format([['\a\x01"é\uFFFB']]) == r'["\a\x01\"é\ufffb"]'"#, "true"),
    ]);
}

#[test]
fn runtime_cost_limit_accepts_data_near_upstream_limit() {
    let name = |at| format!("some-name-{at}.example.com");
    let objects = |count| (0..count).map(|at| json!({"name": name(at), "port": at})).collect();
    let names = |count| (0..count).map(name).collect();
    let environment = Environment::new().lenient().with("self", Type::dynamic());
    for (expression, data) in [
        ("self.all(a, self.exists_one(b, a.name == b.name))", objects(375)),
        ("self.all(a, self.filter(b, a.port == b.port).size() == 1)", objects(437)),
        ("self.all(a, a in self)", names(937)),
        ("self.split(',').size() > 0", json!("abcdefg,".repeat(250_000))),
    ] {
        let program = environment.compile(expression).unwrap();
        let mut scope = Scope::new(&environment, vec![Value::json(&data)]);
        assert!(
            matches!(scope.evaluate(&program, &mut crate::MAX_COST.clone()), Ok(Value::Bool(true))),
            "{expression}"
        );
    }
}

#[test]
fn comparing_exponentially_nested_lists_exceeds_cost_limit() {
    let double =
        |inner: String, level: usize| format!("cel.bind(v{}, [v{level}, v{level}], {inner})", level + 1);
    for comparison in ["v35 == v35", "v35 in [v35]", "[v35].indexOf(v35) == 0"] {
        let expression = format!("cel.bind(v0, [1], {})", (0..35).rev().fold(comparison.to_owned(), double));
        super::check(&[(&expression, "operation cancelled: actual cost limit exceeded")]);
    }
}
