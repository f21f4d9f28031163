//! kubectl's dialect of JSONPath, as used by a CRD's printer columns.
//!
//! The fuzz targets include this file, and give it another JSON decoder as `super::decode_embedded_json`.

use serde_json::Value;

use super::decode_embedded_json;

/// A parsed JSONPath, such as `.spec.containers[0].image`, `.status.conditions[?(@.type=="Ready")].status` or
/// `.metadata.labels['a.b/c']`.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonPath(Vec<JsonPathStep>);

#[derive(Debug, Clone, PartialEq)]
enum JsonPathStep {
    Field(String),
    Index(i64),
    /// `*`: every item of an array or every value of an object.
    Wildcard,
    /// `..name`: the field with this name at any depth.
    RecursiveField(String),
    /// `[?(…)]`: the array items that match a filter.
    Filter {
        left: JsonPath,
        operator: &'static str,
        right: Option<Value>,
    },
}

/// The maximum number of steps in a path, and the maximum nesting of filters. Deeper nesting could overflow
/// the stack.
const MAX_STEPS: usize = 64;
const MAX_FILTER_DEPTH: usize = 8;
/// The maximum number of values that a step yields. Consecutive `..` steps would otherwise match the same
/// values many times.
const MAX_VALUES: usize = 1000;
/// The maximum number of values that a search visits. Each nested filter with `..` multiplies their number.
const MAX_VISITS: usize = 1_000_000;

const OPERATORS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

impl JsonPath {
    /// Parses a JSONPath; `None` if it is malformed or exceeds the limits.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_nested(text, 0)
    }

    /// Parses a path that is nested in `depth` filters.
    fn parse_nested(text: &str, depth: usize) -> Option<Self> {
        if depth > MAX_FILTER_DEPTH {
            return None;
        }
        let mut steps = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (step, after) = if let Some(below) = rest.strip_prefix("..") {
                let (name, after) = parse_name(below);
                (Some(JsonPathStep::RecursiveField(name)), after)
            } else if let Some(field) = rest.strip_prefix('.') {
                let (name, after) = parse_name(field);
                let step = match name.as_str() {
                    "" => None,
                    "*" => Some(JsonPathStep::Wildcard),
                    _ => Some(JsonPathStep::Field(name)),
                };
                (step, after)
            } else {
                let (inside, after) = split_bracket(rest)?;
                (Some(parse_subscript(inside, depth)?), after)
            };
            steps.extend(step);
            if steps.len() > MAX_STEPS {
                return None;
            }
            rest = after;
        }
        Some(Self(steps))
    }

    /// Returns the values that the path matches, in order. Returns none if the search visits a million values.
    pub fn find<'v>(&self, value: &'v Value) -> Vec<&'v Value> {
        let mut budget = MAX_VISITS;
        self.find_within(value, &mut budget).unwrap_or_default()
    }

    /// Returns `None` once `budget` is used up.
    fn find_within<'v>(&self, value: &'v Value, budget: &mut usize) -> Option<Vec<&'v Value>> {
        let mut found = vec![value];
        for step in &self.0 {
            for value in std::mem::take(&mut found) {
                step.select(value, &mut found, budget)?;
            }
            found.truncate(MAX_VALUES);
        }
        Some(found)
    }

    /// Converts the path to a JSON pointer, if it consists only of field names.
    pub fn pointer(&self) -> Option<String> {
        let names = self.0.iter().map(|step| match step {
            JsonPathStep::Field(name) => Some(format!("/{}", name.replace('~', "~0").replace('/', "~1"))),
            _ => None,
        });
        names.collect()
    }
}

/// Parses a field name up to the next unescaped dot or bracket, and returns it with the remaining text.
fn parse_name(text: &str) -> (String, &str) {
    let mut name = String::new();
    let mut rest = text.char_indices();
    while let Some((at, c)) = rest.next() {
        match c {
            '\\' => name.extend(rest.next().map(|(_, c)| c)),
            '.' | '[' => return (name, text.get(at..).unwrap_or_default()),
            c => name.push(c),
        }
    }
    (name, "")
}

/// Splits text that starts with `[` into the bracket's content and the remaining text.
fn split_bracket(text: &str) -> Option<(&str, &str)> {
    let inside = text.strip_prefix('[')?;
    let mut depth = 0;
    let mut quote = None;
    for (at, c) in inside.char_indices() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') if depth == 0 => return Some((inside.get(..at)?, inside.get(at + 1..)?)),
            (None, ']') => depth -= 1,
            _ => {}
        }
    }
    None
}

fn unquote(text: &str) -> Option<&str> {
    let of = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    of('\'').or_else(|| of('"'))
}

fn parse_subscript(text: &str, depth: usize) -> Option<JsonPathStep> {
    let text = text.trim();
    if text == "*" {
        return Some(JsonPathStep::Wildcard);
    }
    if let Some(name) = unquote(text) {
        return Some(JsonPathStep::Field(name.replace('\\', "")));
    }
    if let Some(condition) = text.strip_prefix("?(").and_then(|text| text.strip_suffix(')')) {
        return parse_filter(condition, depth);
    }
    text.parse().ok().map(JsonPathStep::Index)
}

fn parse_filter(text: &str, depth: usize) -> Option<JsonPathStep> {
    let operator =
        OPERATORS.into_iter().filter_map(|operator| Some((text.find(operator)?, operator))).min_by_key(
            // Of two operators at the same position, prefer the longer (`<=` over `<`).
            |(at, operator)| (*at, std::cmp::Reverse(operator.len())),
        );
    let path = |text: &str| JsonPath::parse_nested(text.trim().strip_prefix('@')?, depth + 1);
    let Some((at, operator)) = operator else {
        return Some(JsonPathStep::Filter { left: path(text)?, operator: "", right: None });
    };
    let right = text.get(at + operator.len()..)?.trim();
    let right = match unquote(right) {
        Some(text) => text.into(),
        None => decode_embedded_json(right.as_bytes()).ok()?,
    };
    Some(JsonPathStep::Filter { left: path(text.get(..at)?)?, operator, right: Some(right) })
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let items = value.as_array().into_iter().flatten();
    items.chain(value.as_object().into_iter().flat_map(|map| map.values()))
}

impl JsonPathStep {
    /// Appends the matches in `value` to `found`, unless that is full. Returns `None` once `budget` is used up.
    fn select<'v>(&self, value: &'v Value, found: &mut Vec<&'v Value>, budget: &mut usize) -> Option<()> {
        *budget = budget.checked_sub(1)?;
        match (self, value) {
            _ if found.len() >= MAX_VALUES => {}
            (Self::Field(name), value) => found.extend(value.get(name)),
            (Self::Index(at), Value::Array(items)) => {
                let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
                let at = if *at < 0 { length + at } else { *at };
                found.extend(usize::try_from(at).ok().and_then(|at| items.get(at)));
            }
            (Self::Wildcard, value) => {
                for child in children(value).take(MAX_VALUES) {
                    *budget = budget.checked_sub(1)?;
                    found.push(child);
                }
            }
            (Self::Filter { left, .. }, Value::Array(items)) => {
                *budget = budget.checked_sub(items.len())?;
                for item in items {
                    if self.matches_filter(&left.find_within(item, budget)?) {
                        found.push(item);
                    }
                }
            }
            (Self::RecursiveField(name), value) => {
                found.extend(value.get(name));
                children(value).try_for_each(|child| self.select(child, found, budget))?;
            }
            _ => {}
        }
        Some(())
    }

    /// Whether the values that the left side has found pass the filter.
    fn matches_filter(&self, found: &[&Value]) -> bool {
        let Self::Filter { operator, right, .. } = self else { return false };
        let Some(right) = right else { return !found.is_empty() };
        let order = |left: &Value| match (left, right) {
            (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
            (left, right) => left.as_f64()?.partial_cmp(&right.as_f64()?),
        };
        found.first().is_some_and(|left| match *operator {
            "==" => *left == right,
            "!=" => *left != right,
            "<=" => order(left).is_some_and(std::cmp::Ordering::is_le),
            ">=" => order(left).is_some_and(std::cmp::Ordering::is_ge),
            "<" => order(left).is_some_and(std::cmp::Ordering::is_lt),
            _ => order(left).is_some_and(std::cmp::Ordering::is_gt),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_path_selects_fields_indices_and_filters() {
        let object = json!({
            "metadata": {"labels": {"a.b/c": "l"}},
            "spec": {"replicas": 3, "hosts": ["x", "y"]},
            "status": {"conditions": [{"type": "Synced", "status": "False"}, {"type": "Ready", "status": "True"}]},
        });
        for (path, expected) in [
            (".spec.replicas", json!([3])),
            (".spec.hosts[-1]", json!(["y"])),
            (".spec.hosts[*]", json!(["x", "y"])),
            (".metadata.labels['a.b/c']", json!(["l"])),
            (r".metadata.labels.a\.b/c", json!(["l"])),
            (r#".status.conditions[?(@.type=="Ready")].status"#, json!(["True"])),
            (".status.conditions[?(@.type=='None')].status", json!([])),
            ("..status", json!([{"conditions": object["status"]["conditions"]}, "False", "True"])),
            (".missing.too", json!([])),
        ] {
            assert_eq!(json!(JsonPath::parse(path).unwrap().find(&object)), expected, "{path}");
        }
        assert_eq!(JsonPath::parse(".a.b[0"), None);
        assert_eq!(JsonPath::parse(".spec.a/b").unwrap().pointer().unwrap(), "/spec/a~1b");
        assert_eq!(JsonPath::parse(".spec.a[0]").unwrap().pointer(), None);
    }

    #[test]
    fn json_path_limits_depth_steps_and_matches() {
        let nested = |depth: usize| format!(".a{}{}", "[?(@.b".repeat(depth), ")]".repeat(depth));
        assert!(JsonPath::parse(&nested(3)).is_some());
        assert_eq!(JsonPath::parse(&nested(50_000)), None);
        assert_eq!(JsonPath::parse(&".a".repeat(50_000)), None);
        let object = (0..40).fold(json!(1), |inside, _| json!({"a": inside}));
        assert_eq!(JsonPath::parse("..a..a..a..a..a").unwrap().find(&object).len(), MAX_VALUES);
    }
}
