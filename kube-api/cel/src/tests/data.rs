//! Tests of expressions on JSON data, with and without a schema.

use serde_json::{Value as Json, json};

use crate::{
    AuthorizerCheck, AuthorizerDecision, AuthorizerDecisions, Environment, Failure, MAX_COST, Scope, Type,
    Value,
};

fn object() -> Json {
    json!({
        "metadata": {"name": "web", "labels": {"app": "web", "a/b": "c"}},
        "spec": {"replicas": 3, "ratio": 1.5, "paused": null, "ports": [{"port": 80}, {"port": 443}], "big": 18_446_744_073_709_551_615_u64},
    })
}

#[test]
fn expressions_read_schemaless_json_objects() {
    let environment =
        Environment::new().lenient().with("object", Type::dynamic()).with("oldObject", Type::dynamic());
    let object = object();
    for (expression, expected) in [
        ("object.metadata.name == 'web' && object.metadata.labels['a/b'] == 'c'", "true"),
        ("object.spec.replicas > 2 && object.spec.ratio < 2 && object.spec.paused == null", "true"),
        ("object.spec.ports.all(p, p.port > 0) && object.spec.ports.map(p, p.port).sum() == 523", "true"),
        ("object.spec.ports[1].port == 443 && size(object.spec.ports) == 2", "true"),
        ("has(object.spec.template) || has(object.spec.template.spec)", "no such key: template"),
        ("has(object.spec.template) || !has(object.metadata.namespace)", "true"),
        ("object.?spec.?template.?spec.orValue('none') == 'none'", "true"),
        ("object.spec.missing == 1", "no such key: missing"),
        ("oldObject.metadata.name == 'web'", "no such key: metadata"),
        ("object.spec.replicas.count == 1", "no such key: count"),
        ("oldObject == null && 'app' in object.metadata.labels && !('x' in object.metadata.labels)", "true"),
        ("object.metadata.labels == {'a/b': 'c', 'app': 'web'} && object.spec == object.spec", "true"),
        ("object.metadata.labels.exists(k, v, k == 'app' && v.startsWith('w'))", "true"),
        (
            "object.spec.big > 1.8e19 && [80] == object.spec.ports.filter(p, p.port < 100).map(p, p.port)",
            "true",
        ),
        ("'replicas: ' + object.spec.replicas == ''", "no such overload"),
        ("object.metadata.name.matches('^w.b$') && string(object.spec.replicas) == '3'", "true"),
    ] {
        let program = environment.compile(expression).unwrap_or_else(|error| panic!("{expression}: {error}"));
        let mut scope = Scope::new(&environment, vec![Value::json(&object), Value::Null]);
        let found = match scope.evaluate(&program, &mut MAX_COST.clone()) {
            Ok(Value::Bool(result)) => result.to_string(),
            Ok(other) => format!("{other:?}"),
            Err(failure) => failure.to_string(),
        };
        assert_eq!(found, expected, "{expression}");
    }
}

#[test]
fn schema_determines_cel_types_of_json_values() {
    let schema = json!({"type": "object", "properties": {
        "when": {"type": "string", "format": "date-time"},
        "day": {"type": "string", "format": "date"},
        "span": {"type": "string", "format": "duration"},
        "raw": {"type": "string", "format": "byte"},
        "ratio": {"type": "number"},
        "namespace": {"type": "string"},
        "a-b.c": {"type": "integer"},
        "port": {"x-kubernetes-int-or-string": true},
        "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "rows": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"], "items": {
            "type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer"}},
        }},
        "any": {"x-kubernetes-preserve-unknown-fields": true},
    }});
    let data = json!({
        "when": "2026-01-01T00:00:00Z", "day": "2026-01-01", "span": "90m", "raw": "aGk=", "ratio": 2, "namespace": "n",
        "a-b.c": 7, "port": "80%", "tags": ["b", "a"], "rows": [{"k": "x", "v": 1}, {"k": "y", "v": 2}], "any": {"x": 1},
    });
    let ty = Type::of_schema(&schema, true).unwrap();
    let environment = Environment::new().lenient().with("self", ty.clone());
    for expression in [
        "self.when == timestamp('2026-01-01T00:00:00Z') && self.when == self.day && self.span == duration('1h30m')",
        "self.raw == b'hi' && self.ratio == 2.0 && self.__namespace__ == 'n' && self.a__dash__b__dot__c == 7",
        "type(self.port) == string && self.tags == ['a', 'b'] && (self.tags + ['a', 'c']).size() == 3",
        "(self.rows + self.rows).size() == 2 && (self.rows + self.rows.filter(r, r.v == 2)) == self.rows",
        "!has(self.kind) && !has(self.metadata) && self.rows.exists_one(r, r.k == 'y')",
    ] {
        let program = environment.compile(expression).unwrap_or_else(|error| panic!("{error}"));
        let mut scope = Scope::new(&environment, vec![Value::typed(&data, &ty)]);
        let found = scope.evaluate(&program, &mut MAX_COST.clone());
        assert!(matches!(found, Ok(Value::Bool(true))), "{expression}: {found:?}");
    }
    assert!(environment.compile("self.any == 1").unwrap_err().message().contains("undefined field 'any'"));
}

#[test]
fn composited_variables_are_evaluated_lazily_and_once() {
    let mut environment = Environment::new().lenient().with("object", Type::dynamic());
    environment.define("n", "object.spec.replicas").unwrap();
    environment.define("odd", "variables.n % 2 == 1").unwrap();
    environment.define("broken", "object.nothing.there").unwrap();
    environment.define("wrong", "1 + 'a'").unwrap_err();
    for at in 0..300 {
        let before = if at == 0 { "1".to_owned() } else { format!("variables.v{}", at - 1) };
        environment.define(&format!("v{at}"), &format!("{before} + 0")).unwrap();
    }
    let object = object();
    let mut scope = Scope::new(&environment, vec![Value::json(&object)]);
    let mut evaluate = |expression: &str| {
        let mut budget = MAX_COST;
        let program = environment.compile(expression).unwrap();
        let found = scope.evaluate(&program, &mut budget);
        (
            found.map_or_else(|error| error.to_string(), |value| value.to_json().unwrap().to_string()),
            MAX_COST - budget,
        )
    };
    let (first, cost) = evaluate("variables.odd && variables.n == 3");
    assert_eq!(first, "true");
    assert!(evaluate("variables.odd && variables.n == 3").1 < cost, "what is known costs nothing again");
    assert_eq!(evaluate("variables.odd || variables.broken").0, "true");
    assert!(
        evaluate("variables.broken")
            .0
            .starts_with("composited variable \"broken\" fails to evaluate: no such key")
    );
    assert!(
        evaluate("variables.wrong").0.starts_with("composited variable \"wrong\" fails to compile: ERROR")
    );
    assert_eq!(evaluate("variables.v299").0, "1", "a long chain takes no deep stack");
    assert_eq!(environment.compile("variables.none").unwrap_err().message(), "undefined field 'none'");
}

#[test]
fn authorizer_checks_suspend_evaluation_and_are_limited_to_two() {
    let environment = Environment::new()
        .lenient()
        .with("authorizer", Type::authorizer())
        .with("authorizer.requestResource", Type::resource_check());
    let resource =
        AuthorizerCheck { resource: "pods".to_owned(), namespace: "n".to_owned(), ..Default::default() };
    let values = || vec![Value::authorizer(), Value::resource_check(resource.clone())];
    let mut decisions = AuthorizerDecisions::new();
    let expression = "authorizer.group('apps').resource('deployments').namespace('n').check('create').allowed() \
         && !authorizer.requestResource.subresource('exec').check('get').allowed() \
         && authorizer.serviceAccount('n', 'robot').path('/healthz').check('get').reason() == 'why not'";
    let program = environment.compile(expression);
    let program = program.unwrap_or_else(|error| panic!("{error}"));
    let mut checks = Vec::new();
    let outcome = loop {
        let mut budget = 10 * MAX_COST;
        match Scope::new(&environment, values()).with_decisions(&decisions).evaluate(&program, &mut budget) {
            Err(Failure::NeedsAuthorization(check)) => {
                let allowed = check.subresource.is_empty();
                decisions.insert((*check).clone(), AuthorizerDecision::new(allowed, "why not").into());
                checks.push(check);
            }
            outcome => break outcome,
        }
    };
    assert_eq!(
        outcome.unwrap_err(),
        Failure::CostLimitExceeded,
        "two questions are what an expression may ask"
    );
    assert_eq!((checks[0].group.as_str(), checks[0].verb.as_str()), ("apps", "create"));
    assert_eq!((checks[1].resource.as_str(), checks[1].subresource.as_str()), ("pods", "exec"));
}

#[test]
fn struct_literals_convert_to_json() {
    let environment = Environment::new().lenient().with("object", Type::dynamic()).with_patches();
    let object = object();
    let make = |expression: &str| {
        let program = environment.compile(expression).unwrap_or_else(|error| panic!("{error}"));
        let mut scope = Scope::new(&environment, vec![Value::json(&object)]);
        scope.evaluate(&program, &mut MAX_COST.clone()).unwrap().to_json()
    };
    let patch = make("Object{spec: Object.spec{replicas: object.spec.replicas + 1, ?x: optional.none()}}");
    assert_eq!(patch.unwrap(), json!({"spec": {"replicas": 4}}));
    let patch =
        make("[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b~c'), value: 'x'}]");
    assert_eq!(patch.unwrap(), json!([{"op": "add", "path": "/metadata/labels/a~1b~0c", "value": "x"}]));
    assert!(make("Object{spec: Object.status{}}").unwrap_err().contains("expected \"Object.spec\""));
    assert_eq!(environment.compile("JSONPatch{up: 1}").unwrap_err().message(), "undefined field 'up'");
}

#[test]
fn json_patch_with_mistyped_field_fails_when_built() {
    let environment = Environment::new().lenient().with_patches();
    let evaluate = |expression: &str| {
        let program = environment.compile(expression).unwrap();
        Scope::new(&environment, Vec::new()).evaluate(&program, &mut MAX_COST.clone()).map(drop)
    };

    for field in ["op", "path", "from"] {
        let expected = format!("unexpected type int for JSONPatchType '{field}' field");
        assert_eq!(evaluate(&format!("JSONPatch{{{field}: dyn(1)}}")), Err(Failure::Error(expected)));
    }

    assert_eq!(evaluate("JSONPatch{op: dyn('add'), value: 1}"), Ok(()));
    assert_eq!(evaluate("Object{path: 1}"), Ok(()));
}
