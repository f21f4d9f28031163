//! kubectl's dialect of JSONPath, as used by a CRD's printer columns.
//!
//! The fuzz targets include this file, so it uses nothing else of this crate.

use std::cmp::Ordering;

use serde_json::Value;

/// A parsed JSONPath, such as `.spec.containers[0].image`, `.status.conditions[?(@.type=="Ready")].status` or
/// `.metadata.labels['a.b/c']`.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonPath(Vec<Step>);

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Field(String),
    /// `.*`: every item of an array or every value of an object.
    Wildcard,
    /// `..`: the value and everything inside it, at any depth.
    Descend,
    /// `[START:END:STEP]`. A negative bound counts from the end.
    Slice {
        start: i64,
        end: Option<i64>,
        step: i64,
    },
    /// `[A,B]`: the matches of each in turn.
    Union(Vec<Step>),
    /// `[?(…)]`: the array items that have the path, or for which the comparison holds.
    Filter(Operand, Option<Comparison>),
}

/// The operator and the right operand of a filter.
#[derive(Debug, Clone, PartialEq)]
struct Comparison {
    operator: Operator,
    right: Operand,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// Any other sequence of [`OPERATOR_CHARS`]. The path still parses, but a search fails when it compares.
    Unrecognized,
}

impl Operator {
    fn parse(text: &str) -> Self {
        match text {
            "==" => Self::Equal,
            "!=" => Self::NotEqual,
            "<" => Self::Less,
            "<=" => Self::LessOrEqual,
            ">" => Self::Greater,
            ">=" => Self::GreaterOrEqual,
            _ => Self::Unrecognized,
        }
    }

    /// Whether operands in this order satisfy the operator; `None` if it is unrecognized.
    fn holds_for(self, order: Ordering) -> Option<bool> {
        match self {
            Self::Equal => Some(order.is_eq()),
            Self::NotEqual => Some(order.is_ne()),
            Self::Less => Some(order.is_lt()),
            Self::LessOrEqual => Some(order.is_le()),
            Self::Greater => Some(order.is_gt()),
            Self::GreaterOrEqual => Some(order.is_ge()),
            Self::Unrecognized => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Operand {
    Path(JsonPath),
    Constant(Value),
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

const OPERATOR_CHARS: [char; 4] = ['!', '<', '>', '='];

impl JsonPath {
    /// Parses a JSONPath; `None` if it is malformed or exceeds the limits. It ends at a `}`, like the first
    /// expression of a template.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_nested(text, 0)
    }

    /// Parses a path that is nested in `depth` filters.
    fn parse_nested(mut rest: &str, depth: usize) -> Option<Self> {
        let mut steps = Vec::new();
        loop {
            rest = rest.trim_start_matches([' ', '@', '$']);
            if rest.is_empty() || rest.starts_with('}') {
                return Some(Self(steps));
            }

            rest = parse_step(rest, depth, &mut steps)?;
            if steps.len() > MAX_STEPS || depth > MAX_FILTER_DEPTH {
                return None;
            }
        }
    }

    /// Returns the values that the path matches, in order. Returns none if a step does not fit one of its values, such
    /// as an index beyond the end, or if the search visits a million values.
    pub fn find<'v>(&self, value: &'v Value) -> Vec<&'v Value> {
        Search { remaining_visits: MAX_VISITS }.path(self, value).unwrap_or_default()
    }

    /// Converts the path to a JSON pointer, if it consists only of field names.
    pub fn pointer(&self) -> Option<String> {
        let names = self.0.iter().map(|step| match step {
            Step::Field(name) => Some(format!("/{}", name.replace('~', "~0").replace('/', "~1"))),
            _ => None,
        });
        names.collect()
    }
}

/// Adds the first step of `text` to `steps`, and returns the remaining text.
fn parse_step<'t>(text: &'t str, depth: usize, steps: &mut Vec<Step>) -> Option<&'t str> {
    if let Some(rest) = text.strip_prefix("..") {
        steps.push(Step::Descend);

        // A name follows `..` without a dot of its own.
        if rest.starts_with(|first: char| first.is_alphanumeric() || first == '_') {
            return Some(parse_field(rest, steps));
        }
        return Some(rest);
    }

    if let Some(rest) = text.strip_prefix('.') {
        return Some(parse_field(rest, steps));
    }

    let (inside, rest) = split_bracket(text)?;
    steps.push(parse_subscript(inside, depth)?);
    Some(rest)
}

/// Adds the field name or wildcard at the start of `text` to `steps`, and returns the remaining text.
fn parse_field<'t>(text: &'t str, steps: &mut Vec<Step>) -> &'t str {
    let (name, rest) = parse_name(text);
    steps.push(if name == "*" { Step::Wildcard } else { Step::Field(name) });
    rest
}

/// Parses a field name, and returns it with the remaining text.
fn parse_name(text: &str) -> (String, &str) {
    let mut name = String::new();
    let mut rest = text.char_indices();
    while let Some((at, c)) = rest.next() {
        match c {
            '\\' => {
                if let Some((_, escaped)) = rest.next() {
                    name.push(escaped);
                }
            }
            c if ".,[]$@{} \t\r\n".contains(c) => return (name, text.get(at..).unwrap_or_default()),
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
    text.strip_circumfix('\'', '\'').or_else(|| text.strip_circumfix('"', '"'))
}

/// Parses the content of a bracket: a filter, a union or a single selector.
fn parse_subscript(text: &str, depth: usize) -> Option<Step> {
    let text = text.trim();
    if let Some(condition) = text.strip_circumfix("?(", ')') {
        return parse_filter(condition, depth);
    }

    let choices = text.split(',').take(MAX_STEPS + 1).map(|choice| parse_selector(choice.trim()));
    match choices.collect::<Option<Vec<_>>>() {
        Some(choices) if choices.len() > MAX_STEPS => None,
        Some(choices) if choices.len() > 1 => Some(Step::Union(choices)),
        _ => parse_selector(text),
    }
}

/// Parses a quoted name, an index or a slice.
fn parse_selector(text: &str) -> Option<Step> {
    if let Some(name) = unquote(text) {
        return Some(Step::Field(name.replace('\\', "")));
    }

    let text = if text == "*" { ":" } else { text };
    let mut bounds = Vec::new();
    for part in text.splitn(3, ':') {
        let bound = if part.is_empty() { None } else { Some(part.parse::<i64>().ok()?) };
        bounds.push(bound);
    }

    match bounds[..] {
        // An end of 0 would count from the start, so the last item is a slice without an end.
        [Some(-1)] => Some(Step::Slice { start: -1, end: None, step: 1 }),
        [index] => {
            let start = index.unwrap_or(0);
            Some(Step::Slice { start, end: Some(start.checked_add(1)?), step: 1 })
        }
        [start, end] => Some(Step::Slice { start: start.unwrap_or(0), end, step: 1 }),
        [start, end, step] => Some(Step::Slice { start: start.unwrap_or(0), end, step: step.unwrap_or(1) }),
        _ => None,
    }
}

fn parse_filter(text: &str, depth: usize) -> Option<Step> {
    let Some(at) = text.find(OPERATOR_CHARS) else {
        return Some(Step::Filter(parse_operand(text, depth)?, None));
    };
    let (left, rest) = text.split_at(at);
    let right = rest.trim_start_matches(OPERATOR_CHARS);

    let operator = Operator::parse(rest.strip_suffix(right)?);
    let left = parse_operand(left, depth)?;
    let right = parse_operand(right, depth)?;
    Some(Step::Filter(left, Some(Comparison { operator, right })))
}

fn parse_operand(text: &str, depth: usize) -> Option<Operand> {
    let text = text.trim();
    if text.starts_with(['@', '$', '.', '[']) {
        return JsonPath::parse_nested(text, depth + 1).map(Operand::Path);
    }
    Some(Operand::Constant(parse_constant(text)))
}

fn parse_constant(text: &str) -> Value {
    if let Some(quoted) = unquote(text) {
        quoted.replace(r#"\""#, "\"").replace(r"\'", "'").replace(r"\\", r"\").into()
    } else if let Ok(integer) = text.parse::<i64>() {
        integer.into()
    } else if let Ok(float) = text.parse::<f64>() {
        float.into()
    } else if let Ok(boolean) = text.parse::<bool>() {
        boolean.into()
    } else {
        // An unquoted word compares with nothing, like `null`.
        Value::Null
    }
}

/// Iterates over the items of an array or the values of an object.
fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let items = value.as_array().into_iter().flatten();
    items.chain(value.as_object().into_iter().flat_map(|map| map.values()))
}

/// The reason why a search has no result.
enum SearchError {
    /// A step or a comparison does not fit its value, such as an index beyond the end.
    Mismatch,
    /// The search has reached [`MAX_VISITS`].
    TooManyVisits,
}

/// One evaluation of a path.
struct Search {
    remaining_visits: usize,
}

impl Search {
    /// Counts `count` values against [`MAX_VISITS`].
    fn visit(&mut self, count: usize) -> Result<(), SearchError> {
        self.remaining_visits = self.remaining_visits.saturating_sub(count);
        if self.remaining_visits > 0 { Ok(()) } else { Err(SearchError::TooManyVisits) }
    }

    fn path<'v>(&mut self, path: &JsonPath, value: &'v Value) -> Result<Vec<&'v Value>, SearchError> {
        let mut values = vec![value];
        let mut steps = path.0.iter().peekable();
        while let Some(step) = steps.next() {
            let mut found = Vec::new();
            if *step == Step::Descend {
                // With the name as part of this step, `MAX_VALUES` counts only the matches.
                let name = steps.next_if(|next| matches!(next, Step::Field(_)));
                for value in &values {
                    self.descend(value, name, &mut found)?;
                }
            } else {
                self.step(step, &values, &mut found)?;
            }

            found.truncate(MAX_VALUES);
            values = found;
        }
        Ok(values)
    }

    fn step<'v>(
        &mut self,
        step: &Step,
        values: &[&'v Value],
        found: &mut Vec<&'v Value>,
    ) -> Result<(), SearchError> {
        if let Step::Union(choices) = step {
            for choice in choices {
                self.step(choice, values, found)?;
            }
            return Ok(());
        }

        for value in values {
            let before = found.len();
            let room = MAX_VALUES.saturating_sub(before);
            match step {
                Step::Field(name) => {
                    if let Some(field) = value.get(name) {
                        found.push(field);
                    }
                }
                Step::Slice { .. } if value.is_null() => {}
                Step::Slice { start, end, step } => {
                    let items = value.as_array().ok_or(SearchError::Mismatch)?;
                    let items = slice(items, *start, *end).ok_or(SearchError::Mismatch)?;
                    // As upstream, an empty slice hides the items of the later arrays too.
                    if items.is_empty() {
                        break;
                    }
                    let Ok(step @ 1..) = usize::try_from(*step) else { return Err(SearchError::Mismatch) };
                    found.extend(items.iter().step_by(step).take(room));
                }
                Step::Filter(left, comparison) => {
                    for item in value.as_array().ok_or(SearchError::Mismatch)? {
                        if self.matches(item, left, comparison.as_ref())? {
                            found.push(item);
                        }
                    }
                }
                Step::Wildcard => found.extend(children(value).take(room)),
                // `path` and the start of this function handle these for all values at once.
                Step::Descend | Step::Union(_) => {}
            }

            self.visit(1 + found.len() - before)?;
            found.truncate(MAX_VALUES);
        }
        Ok(())
    }

    /// Collects every non-empty array and object from `value` down, or the matches of the step `then` in each.
    fn descend<'v>(
        &mut self,
        value: &'v Value,
        then: Option<&Step>,
        found: &mut Vec<&'v Value>,
    ) -> Result<(), SearchError> {
        self.visit(1)?;
        if found.len() >= MAX_VALUES || children(value).next().is_none() {
            return Ok(());
        }

        match then {
            Some(step) => self.step(step, &[value], found)?,
            None => found.push(value),
        }
        for child in children(value) {
            self.descend(child, then, found)?;
        }
        Ok(())
    }

    /// Whether an array item passes a filter.
    fn matches(
        &mut self,
        item: &Value,
        left: &Operand,
        comparison: Option<&Comparison>,
    ) -> Result<bool, SearchError> {
        self.visit(1)?;
        let left = self.operand(left, item);
        let Some(Comparison { operator, right }) = comparison else {
            return match left {
                Ok(found) => Ok(!found.is_empty()),
                // As upstream, a path that does not fit the item counts as present.
                Err(SearchError::Mismatch) => Ok(true),
                Err(SearchError::TooManyVisits) => Err(SearchError::TooManyVisits),
            };
        };

        match (left?.as_slice(), self.operand(right, item)?.as_slice()) {
            ([], _) | ([_], []) => Ok(false),
            ([left], [right]) => compare(left, *operator, right).ok_or(SearchError::Mismatch),
            _ => Err(SearchError::Mismatch),
        }
    }

    fn operand<'v>(&mut self, operand: &'v Operand, item: &'v Value) -> Result<Vec<&'v Value>, SearchError> {
        match operand {
            Operand::Path(path) => self.path(path, item),
            Operand::Constant(value) => Ok(vec![value]),
        }
    }
}

fn slice(items: &[Value], start: i64, end: Option<i64>) -> Option<&[Value]> {
    let length = i64::try_from(items.len()).ok()?;
    let end = end.unwrap_or(length);

    // A negative bound counts from the end.
    let start = if start < 0 { start + length } else { start };
    let end = if end < 0 { end + length } else { end };
    if start == end {
        return Some(&[]);
    }
    items.get(usize::try_from(start).ok()?..usize::try_from(end).ok()?)
}

/// Returns `None` for values of different types, even an integer and a float.
fn compare(left: &Value, operator: Operator, right: &Value) -> Option<bool> {
    let order = match (left, right) {
        (Value::String(a), Value::String(b)) => a.cmp(b),
        (Value::Bool(a), Value::Bool(b)) if matches!(operator, Operator::Equal | Operator::NotEqual) => {
            a.cmp(b)
        }
        (Value::Number(a), Value::Number(b)) if a.is_f64() && b.is_f64() => {
            a.as_f64().partial_cmp(&b.as_f64())?
        }
        _ => left.as_i64()?.cmp(&right.as_i64()?),
    };
    operator.holds_for(order)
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
            (".status.conditions[-1:].type", json!(["Ready"])),
            (".status.conditions[::2].type", json!(["Synced"])),
            (".status.conditions[1,0]['type', 'status']", json!(["Ready", "Synced", "True", "False"])),
            (".status.conditions[?(@.type > @.status)].type", json!(["Synced"])),
            (".spec.replicas}/{.spec.hosts", json!([3])),
            (".spec.hosts[0,2]", json!([])),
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
