//! Jobs whose pods are numbered.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Errors, Path, number, text};

const MOST: i64 = 100_000;
/// With more completions than [`MOST`] and failures counted for each.
const FEWER: i64 = 10_000;

/// What only jobs can have whose pods are numbered.
pub(super) fn indexes(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let given = |key: &str| number(spec, key);
    let (failed, retries) = (given("maxFailedIndexes"), given("backoffLimitPerIndex"));
    let required = |key: &str, detail: &str| FieldError::required(path.to(key), detail);
    if failed.is_some() && retries.is_none() {
        errors.add(required("backoffLimitPerIndex", "when maxFailedIndexes is specified"));
    }
    if text(spec, "completionMode") != "Indexed" {
        for (key, n) in [("backoffLimitPerIndex", retries), ("maxFailedIndexes", failed)] {
            if let Some(n) = n {
                errors.add(FieldError::invalid(path.to(key), n, "requires indexed completion mode"));
            }
        }
        return;
    }
    let Some(completions) = given("completions") else {
        errors.add(required("completions", "when completion mode is Indexed"));
        return bounds(errors, spec, path, None, false);
    };
    let many = completions > MOST && retries.is_some();
    bounds(errors, spec, path, Some(completions), many && failed.is_some());
    if many && failed.is_none() {
        errors.add(required("maxFailedIndexes", "must be specified when completions is above 100000"));
    }
}

/// `many`: the job is so large that less of it may go on at once.
fn bounds(errors: &mut Errors, spec: &Value, path: &Path<'_>, completions: Option<i64>, many: bool) {
    const LARGE: &str = "must be less than or equal to 10000 when completions are above 100000 and used with \
        backoff limit per index";
    let bounds = [
        ("parallelism", Some(MOST), "must be less than or equal to 100000 when completion mode is Indexed"),
        ("maxFailedIndexes", completions, "must be less than or equal to completions"),
        ("maxFailedIndexes", Some(MOST), "must be less than or equal to 100000"),
        ("parallelism", many.then_some(FEWER), LARGE),
        ("maxFailedIndexes", many.then_some(FEWER), LARGE),
    ];
    for (key, most, detail) in bounds {
        if let Some(n) = number(spec, key).filter(|n| most.is_some_and(|most| *n > most)) {
            errors.add(FieldError::invalid(path.to(key), n, detail));
        }
    }
}

/// How many indexes a list like `1,3-5` has. They grow and stay below the number of completions.
pub(super) fn count(list: &str, completions: i64) -> Result<i64, String> {
    let (mut total, mut last) = (0, None);
    for part in list.split(',').filter(|_| !list.is_empty()) {
        let (from, to) = interval(part, completions)?;
        if let Some(last) = last.filter(|last| *last >= from) {
            return Err(format!("non-increasing order, previous: {last}, current: {from}"));
        }
        total += to - from + 1;
        last = Some(to);
    }
    Ok(total)
}

fn interval(part: &str, completions: i64) -> Result<(i64, i64), String> {
    let mut ends = part.split('-');
    let (from, to) = (ends.next().unwrap_or_default(), ends.next());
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
    use super::count;

    #[test]
    fn lists_of_indexes_grow() {
        assert_eq!(count("", 5), Ok(0));
        assert_eq!(count("0,2-4", 5), Ok(4));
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
            assert_eq!(count(list, 5), Err(why.to_owned()));
        }
    }
}
