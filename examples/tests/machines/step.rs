//! The commands on a page of the manual, and the output that it shows for them.

use regex::Regex;

use crate::shell::ensure;

/// An `sh` code block, and the `text` block that follows it.
pub(crate) struct Step<'a> {
    pub(crate) commands: &'a str,
    pub(crate) shown_output: &'a str,
}

impl Step<'_> {
    /// Checks that `output` has the shown lines in order. `...` matches any text, and column widths may differ.
    pub(crate) fn check(&self, output: &str) -> Result<(), String> {
        let mut lines = output.lines().map(collapse_spaces);
        for shown in self.shown_output.lines() {
            let pattern = regex::escape(&collapse_spaces(shown)).replace(r"\.\.\.", ".*");
            let pattern = Regex::new(&format!("^{pattern}$")).unwrap();

            let is_printed = lines.any(|line| pattern.is_match(&line));
            ensure(is_printed, format!("the page shows {shown:?}, which was not printed"))?;
        }
        Ok(())
    }
}

fn collapse_spaces(line: &str) -> String {
    Vec::from_iter(line.split_whitespace()).join(" ")
}

#[test]
fn shown_output_must_match_whole_lines_in_order() {
    let step = Step { commands: "ls\n", shown_output: "a-...   Ready\nb.c\n" };

    step.check("a-1 Ready\nother\nb.c\n").unwrap();
    for output in ["", "b.c\na-1 Ready", "a-1 NotReady\nb.c", "a-1 Ready\nbxc", "a-1 Ready\nb.cd"] {
        assert!(step.check(output).is_err(), "{output:?}");
    }
}
