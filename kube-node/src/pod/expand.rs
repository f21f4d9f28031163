//! Expands `$(NAME)` references in commands, arguments and environment values.

use super::byte_budget::ByteBudget;
use crate::Result;

/// Replaces each `$(NAME)` that `lookup` resolves. Unresolved references are kept, and `$$` becomes a literal `$`.
/// Fails if the result exceeds `budget`.
pub(crate) fn expand<'a>(
    text: &'a str,
    budget: &mut ByteBudget,
    mut lookup: impl FnMut(&str) -> Option<&'a str>,
) -> Result<String> {
    let mut out = String::with_capacity(text.len());
    let mut push = |part: &str| budget.take(part.len()).map(|()| out.push_str(part));

    // Searching again for each `$(` that is never closed would take quadratic time.
    let unclosed_len = text.rfind(')').map_or(text.len(), |at| text.len() - at - 1);
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        push(&rest[..at])?;
        let after = &rest[at + 1..];
        if let Some(tail) = after.strip_prefix('$') {
            push("$")?;
            rest = tail;
        } else if after.len() > unclosed_len
            && let Some((name, tail)) = after.strip_prefix('(').and_then(|open| open.split_once(')'))
        {
            let reference = &rest[at..rest.len() - tail.len()];
            push(lookup(name).unwrap_or(reference))?;
            rest = tail;
        } else {
            push("$")?;
            rest = after;
        }
    }
    push(rest)?;
    Ok(out)
}
