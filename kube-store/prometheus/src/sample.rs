//! Parses a sample line of the text format.

/// One sample, such as `name{label="value"} 1 1500`.
#[derive(Debug, PartialEq)]
pub(crate) struct Sample<'t> {
    pub(crate) name: &'t str,
    /// The labels other than `le`.
    pub(crate) labels: Vec<(&'t str, String)>,
    /// The `le` label of a histogram bucket.
    pub(crate) bound: Option<f64>,
    pub(crate) value: f64,
    pub(crate) timestamp: Option<i64>,
}

impl<'t> Sample<'t> {
    pub(crate) fn parse(line: &'t str) -> Option<Self> {
        let (name, mut rest) = line.split_at(line.find(['{', ' '])?);
        let mut labels = Vec::new();
        let mut bound = None;
        while let Some((label, quoted)) = rest.strip_prefix(['{', ',']).and_then(|it| it.split_once("=\"")) {
            let (value, after) = unescape(quoted, Some('"'));
            rest = after;
            match label {
                "le" => bound = value.parse().ok(),
                _ => labels.push((label, value)),
            }
        }
        let mut words = rest.trim_start_matches(['{', ',', '}']).split_whitespace();
        let value = words.next()?.parse().ok()?;
        Some(Self { name, labels, bound, value, timestamp: words.next().and_then(|word| word.parse().ok()) })
    }
}

/// Unescapes `text` up to the first unescaped `end`, and returns it with the text that follows.
pub(crate) fn unescape(text: &str, end: Option<char>) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(next) = chars.next().filter(|next| Some(*next) != end) {
        match next {
            '\\' => value.extend(chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })),
            _ => value.push(next),
        }
    }
    (value, chars.as_str())
}

#[test]
fn sample_has_unescaped_labels_a_bound_and_a_timestamp() {
    let expected = Sample {
        name: "a",
        labels: vec![("b", "\\\"\n,} ".to_owned()), ("c", String::new())],
        bound: Some(f64::INFINITY),
        value: 1.5,
        timestamp: Some(7),
    };
    assert_eq!(Sample::parse(r#"a{b="\\\"\n,} ",le="+Inf",c=""} 1.5 7"#), Some(expected));
    for line in ["a 2", "a{} 2"] {
        assert_eq!(Sample::parse(line).map(|sample| (sample.name, sample.value)), Some(("a", 2.0)));
    }
}
