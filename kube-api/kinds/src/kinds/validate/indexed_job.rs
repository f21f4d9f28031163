//! Validates indexed Jobs.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, number, text};

const MAX_INDEXED: i64 = 100_000;
/// The limit on `parallelism` and `maxFailedIndexes` for a Job with `backoffLimitPerIndex` and more than
/// [`MAX_INDEXED`] completions.
const MAX_FOR_LARGE_JOBS: i64 = 10_000;

/// Validates the fields that only an indexed Job may set.
pub(super) fn validate_indexed_fields(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let given = |key: &str| number(spec, key);
    let failed = given("maxFailedIndexes");
    let per_index_limit = given("backoffLimitPerIndex");
    let required = |key: &str, detail: &str| FieldError::required(path.child(key), detail);
    if failed.is_some() && per_index_limit.is_none() {
        errors.add(required("backoffLimitPerIndex", "when maxFailedIndexes is specified"));
    }
    if text(spec, "completionMode") != "Indexed" {
        for (key, n) in [("backoffLimitPerIndex", per_index_limit), ("maxFailedIndexes", failed)] {
            if let Some(n) = n {
                errors.add(FieldError::invalid(path.child(key), n, "requires indexed completion mode"));
            }
        }
        return;
    }
    let Some(completions) = given("completions") else {
        errors.add(required("completions", "when completion mode is Indexed"));
        return validate_limits(errors, spec, path, None, false);
    };
    let is_large = completions > MAX_INDEXED && per_index_limit.is_some();
    validate_limits(errors, spec, path, Some(completions), is_large && failed.is_some());
    if is_large && failed.is_none() {
        errors.add(required("maxFailedIndexes", "must be specified when completions is above 100000"));
    }
}

/// Validates the upper limits of `parallelism` and `maxFailedIndexes`. `is_large` selects the lower limits
/// for very large Jobs.
fn validate_limits(
    errors: &mut ErrorList,
    spec: &Value,
    path: &FieldPath<'_>,
    completions: Option<i64>,
    is_large: bool,
) {
    const LARGE_JOB_DETAIL: &str = "must be less than or equal to 10000 when completions are above 100000 and used with \
        backoff limit per index";
    let bounds = [
        (
            "parallelism",
            Some(MAX_INDEXED),
            "must be less than or equal to 100000 when completion mode is Indexed",
        ),
        ("maxFailedIndexes", completions, "must be less than or equal to completions"),
        ("maxFailedIndexes", Some(MAX_INDEXED), "must be less than or equal to 100000"),
        ("parallelism", is_large.then_some(MAX_FOR_LARGE_JOBS), LARGE_JOB_DETAIL),
        ("maxFailedIndexes", is_large.then_some(MAX_FOR_LARGE_JOBS), LARGE_JOB_DETAIL),
    ];
    for (key, max, detail) in bounds {
        if let Some(n) = number(spec, key).filter(|n| max.is_some_and(|max| *n > max)) {
            errors.add(FieldError::invalid(path.child(key), n, detail));
        }
    }
}

/// Returns the number of indexes in a list such as `1,3-5`. They must be increasing and less than `completions`.
pub(super) fn count_indexes(list: &str, completions: i64) -> Result<i64, String> {
    let mut total = 0;
    let mut last = None;
    for part in list.split(',').filter(|_| !list.is_empty()) {
        let (from, to) = parse_interval(part, completions)?;
        if let Some(last) = last.filter(|last| *last >= from) {
            return Err(format!("non-increasing order, previous: {last}, current: {from}"));
        }
        total += to - from + 1;
        last = Some(to);
    }
    Ok(total)
}

fn parse_interval(part: &str, completions: i64) -> Result<(i64, i64), String> {
    let mut ends = part.split('-');
    let from = ends.next().unwrap_or_default();
    let to = ends.next();
    if ends.next().is_some() {
        return Err(format!(
            "the fragment {part:?} violates the requirement that an index interval can have at most two parts separated by '-'"
        ));
    }
    let index = |text: &str| match text.parse::<i64>() {
        Err(_) => Err(format!("cannot convert string to integer for index: {text:?}")),
        Ok(index) if index >= completions => Err(format!("too large index: {text:?}")),
        Ok(index) => Ok(index),
    };
    let from = index(from)?;
    match to.map(index).transpose()? {
        None => Ok((from, from)),
        Some(to) if from >= to => Err(format!("non-increasing order, previous: {from}, current: {to}")),
        Some(to) => Ok((from, to)),
    }
}

#[cfg(test)]
mod tests {
    use super::count_indexes;

    #[test]
    fn job_index_list_must_be_increasing_and_in_range() {
        assert_eq!(count_indexes("", 5), Ok(0));
        assert_eq!(count_indexes("0,2-4", 5), Ok(4));
        for (list, why) in [
            ("1,1", "non-increasing order, previous: 1, current: 1"),
            ("3-2", "non-increasing order, previous: 3, current: 2"),
            ("5", "too large index: \"5\""),
            ("0-9", "too large index: \"9\""),
            ("a", "cannot convert string to integer for index: \"a\""),
            (
                "1-2-3",
                "the fragment \"1-2-3\" violates the requirement that an index interval can have at most two parts separated by '-'",
            ),
        ] {
            assert_eq!(count_indexes(list, 5), Err(why.to_owned()));
        }
    }
}
