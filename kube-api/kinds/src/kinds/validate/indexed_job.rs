//! Validates indexed Jobs.

use std::ops::RangeInclusive;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, number, text};

/// The limit on `parallelism` and `maxFailedIndexes` for any indexed Job.
const MAX_INDEXED: i64 = 100_000;
/// The limit on `parallelism` and `maxFailedIndexes` for a Job with `backoffLimitPerIndex` and more than
/// [`MAX_INDEXED`] completions.
const MAX_FOR_LARGE_JOBS: i64 = 10_000;

/// Validates the fields that only an indexed Job may set.
pub(super) fn validate_indexed_fields(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let has_max_failed = number(spec, "maxFailedIndexes").is_some();
    let has_per_index_limit = number(spec, "backoffLimitPerIndex").is_some();
    if has_max_failed && !has_per_index_limit {
        let detail = "when maxFailedIndexes is specified";
        errors.add(FieldError::required(path.child("backoffLimitPerIndex"), detail));
    }

    if text(spec, "completionMode") != "Indexed" {
        for key in ["backoffLimitPerIndex", "maxFailedIndexes"] {
            if let Some(value) = number(spec, key) {
                errors.invalid(&path.child(key), value, "requires indexed completion mode");
            }
        }
        return;
    }

    let completions = number(spec, "completions");
    if completions.is_none() {
        errors.add(FieldError::required(path.child("completions"), "when completion mode is Indexed"));
    }

    let detail = "must be less than or equal to 100000 when completion mode is Indexed";
    validate_at_most(errors, spec, path, "parallelism", MAX_INDEXED, detail);
    if let Some(completions) = completions {
        let detail = "must be less than or equal to completions";
        validate_at_most(errors, spec, path, "maxFailedIndexes", completions, detail);
    }
    let detail = "must be less than or equal to 100000";
    validate_at_most(errors, spec, path, "maxFailedIndexes", MAX_INDEXED, detail);

    if has_per_index_limit && completions.is_some_and(|completions| completions > MAX_INDEXED) {
        validate_large_job(errors, spec, path);
    }
}

/// Validates a Job that [`MAX_FOR_LARGE_JOBS`] applies to.
fn validate_large_job(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    if number(spec, "maxFailedIndexes").is_none() {
        let detail = "must be specified when completions is above 100000";
        errors.add(FieldError::required(path.child("maxFailedIndexes"), detail));
        return;
    }

    let detail = "must be less than or equal to 10000 when completions are above 100000 and used with \
        backoff limit per index";
    validate_at_most(errors, spec, path, "parallelism", MAX_FOR_LARGE_JOBS, detail);
    validate_at_most(errors, spec, path, "maxFailedIndexes", MAX_FOR_LARGE_JOBS, detail);
}

fn validate_at_most(
    errors: &mut ErrorList,
    spec: &Value,
    path: &FieldPath<'_>,
    key: &str,
    max: i64,
    detail: &str,
) {
    if let Some(value) = number(spec, key)
        && value > max
    {
        errors.invalid(&path.child(key), value, detail);
    }
}

/// The reason why a list of indexes is invalid, in upstream's words.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum IndexListError {
    #[error(
        "the fragment {0:?} violates the requirement that an index interval can have at most two parts separated by '-'"
    )]
    TooManyParts(String),
    #[error("cannot convert string to integer for index: {0:?}")]
    NotAnInteger(String),
    #[error("too large index: {0:?}")]
    TooLarge(String),
    #[error("non-increasing order, previous: {previous}, current: {current}")]
    NotIncreasing { previous: i64, current: i64 },
}

/// Returns the number of indexes in a list such as `1,3-5`. They must be increasing and less than `completions`.
pub(super) fn count_indexes(list: &str, completions: i64) -> Result<i64, IndexListError> {
    if list.is_empty() {
        return Ok(0);
    }

    let mut total = 0;
    let mut previous = None;
    for fragment in list.split(',') {
        let (first, last) = parse_interval(fragment, completions)?.into_inner();
        if let Some(previous) = previous
            && previous >= first
        {
            return Err(IndexListError::NotIncreasing { previous, current: first });
        }
        total += last - first + 1;
        previous = Some(last);
    }
    Ok(total)
}

/// Parses a single index such as `1`, or an interval such as `3-5`.
fn parse_interval(fragment: &str, completions: i64) -> Result<RangeInclusive<i64>, IndexListError> {
    let Some((first, last)) = fragment.split_once('-') else {
        let index = parse_index(fragment, completions)?;
        return Ok(index..=index);
    };
    if last.contains('-') {
        return Err(IndexListError::TooManyParts(fragment.to_owned()));
    }

    let first = parse_index(first, completions)?;
    let last = parse_index(last, completions)?;
    if first >= last {
        return Err(IndexListError::NotIncreasing { previous: first, current: last });
    }
    Ok(first..=last)
}

fn parse_index(text: &str, completions: i64) -> Result<i64, IndexListError> {
    match text.parse::<i64>() {
        Ok(index) if index < completions => Ok(index),
        Ok(_) => Err(IndexListError::TooLarge(text.to_owned())),
        Err(_) => Err(IndexListError::NotAnInteger(text.to_owned())),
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
            assert_eq!(count_indexes(list, 5).unwrap_err().to_string(), why);
        }
    }
}
