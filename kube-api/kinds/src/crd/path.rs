//! Places in objects as printer columns name them: the dialect of JSONPath that kubectl has.

use serde_json::Value;

/// `.spec.containers[0].image`, `.status.conditions[?(@.type=="Ready")].status`, `.metadata.labels['a.b/c']`.
#[derive(Debug, Clone, PartialEq)]
pub struct Path(Vec<Step>);

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Field(String),
    Index(i64),
    /// Every element, or every value.
    All,
    /// This field, however deep it lies.
    Below(String),
    /// The elements of which this is true.
    Where {
        left: Path,
        operator: &'static str,
        right: Option<Value>,
    },
}

/// How many steps a path has at most, and how deep conditions stand in conditions: what is deeper takes the whole stack.
const MAX_STEPS: usize = 64;
const MAX_DEPTH: usize = 8;
/// How many values a step hands on: several `..` in a row find the same ones again and again.
const MAX_VALUES: usize = 1000;

const OPERATORS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

impl Path {
    /// `None`: it is none, or one that nobody could follow.
    pub fn parse(text: &str) -> Option<Self> {
        Self::within(text, 0)
    }

    /// A path that stands in so many conditions.
    fn within(text: &str, depth: usize) -> Option<Self> {
        if depth > MAX_DEPTH {
            return None;
        }
        let mut steps = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (step, after) = if let Some(below) = rest.strip_prefix("..") {
                let (name, after) = name(below);
                (Some(Step::Below(name)), after)
            } else if let Some(field) = rest.strip_prefix('.') {
                let (name, after) = name(field);
                let step = match name.as_str() {
                    "" => None,
                    "*" => Some(Step::All),
                    _ => Some(Step::Field(name)),
                };
                (step, after)
            } else {
                let (inside, after) = bracket(rest)?;
                (Some(selection(inside, depth)?), after)
            };
            steps.extend(step);
            if steps.len() > MAX_STEPS {
                return None;
            }
            rest = after;
        }
        Some(Self(steps))
    }

    /// The values there, in order.
    pub fn find<'v>(&self, value: &'v Value) -> Vec<&'v Value> {
        let follow = |values: Vec<&'v Value>, step: &Step| {
            values.into_iter().flat_map(|value| step.of(value)).take(MAX_VALUES).collect::<Vec<_>>()
        };
        self.0.iter().fold(vec![value], follow)
    }

    /// This path as a JSON pointer, if it consists of field names only.
    pub fn pointer(&self) -> Option<String> {
        let names = self.0.iter().map(|step| match step {
            Step::Field(name) => Some(format!("/{}", name.replace('~', "~0").replace('/', "~1"))),
            _ => None,
        });
        names.collect()
    }
}

/// A name up to the next dot or bracket that is not escaped.
fn name(text: &str) -> (String, &str) {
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

/// What is in the bracket that a text begins with, and what follows it.
fn bracket(text: &str) -> Option<(&str, &str)> {
    let inside = text.strip_prefix('[')?;
    let (mut depth, mut quote) = (0, None);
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

fn quoted(text: &str) -> Option<&str> {
    let of = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    of('\'').or_else(|| of('"'))
}

fn selection(text: &str, depth: usize) -> Option<Step> {
    let text = text.trim();
    if text == "*" {
        return Some(Step::All);
    }
    if let Some(name) = quoted(text) {
        return Some(Step::Field(name.replace('\\', "")));
    }
    if let Some(condition) = text.strip_prefix("?(").and_then(|text| text.strip_suffix(')')) {
        return condition_of(condition, depth);
    }
    text.parse().ok().map(Step::Index)
}

fn condition_of(text: &str, depth: usize) -> Option<Step> {
    let operator =
        OPERATORS.into_iter().filter_map(|operator| Some((text.find(operator)?, operator))).min_by_key(
            // Of two that begin at the same place the longer one is meant.
            |(at, operator)| (*at, std::cmp::Reverse(operator.len())),
        );
    let path = |text: &str| Path::within(text.trim().strip_prefix('@')?, depth + 1);
    let Some((at, operator)) = operator else {
        return Some(Step::Where { left: path(text)?, operator: "", right: None });
    };
    let right = text.get(at + operator.len()..)?.trim();
    let right = match quoted(right) {
        Some(text) => text.into(),
        None => serde_json::from_str(right).ok()?,
    };
    Some(Step::Where { left: path(text.get(..at)?)?, operator, right: Some(right) })
}

impl Step {
    fn of<'v>(&self, value: &'v Value) -> Vec<&'v Value> {
        match (self, value) {
            (Self::Field(name), value) => value.get(name).into_iter().collect(),
            (Self::Index(at), Value::Array(items)) => {
                let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
                let at = if *at < 0 { length + at } else { *at };
                usize::try_from(at).ok().and_then(|at| items.get(at)).into_iter().collect()
            }
            (Self::All, Value::Array(items)) => items.iter().collect(),
            (Self::All, Value::Object(map)) => map.values().collect(),
            (Self::Where { .. }, Value::Array(items)) => {
                items.iter().filter(|item| self.holds(item)).collect()
            }
            (Self::Below(name), value) => {
                let mut found: Vec<&Value> = value.get(name).into_iter().collect();
                found.extend(Self::All.of(value).into_iter().flat_map(|value| self.of(value)));
                found
            }
            _ => Vec::new(),
        }
    }

    fn holds(&self, value: &Value) -> bool {
        let Self::Where { left, operator, right } = self else { return false };
        let found = left.find(value);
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
    fn paths_lead_to_values() {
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
            assert_eq!(json!(Path::parse(path).unwrap().find(&object)), expected, "{path}");
        }
        assert_eq!(Path::parse(".a.b[0"), None);
        assert_eq!(Path::parse(".spec.a/b").unwrap().pointer().unwrap(), "/spec/a~1b");
        assert_eq!(Path::parse(".spec.a[0]").unwrap().pointer(), None);
    }

    #[test]
    fn no_path_takes_the_server_with_it() {
        let nested = |depth: usize| format!(".a{}{}", "[?(@.b".repeat(depth), ")]".repeat(depth));
        assert!(Path::parse(&nested(3)).is_some());
        assert_eq!(Path::parse(&nested(50_000)), None);
        assert_eq!(Path::parse(&".a".repeat(50_000)), None);
        let object = (0..40).fold(json!(1), |inside, _| json!({"a": inside}));
        assert_eq!(Path::parse("..a..a..a..a..a").unwrap().find(&object).len(), MAX_VALUES);
    }
}
