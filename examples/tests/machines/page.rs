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

/// Panics at any other code block, which would go unchecked.
pub(crate) fn steps(markdown: &str) -> Vec<Step<'_>> {
    let mut blocks = markdown.split("```").skip(1).step_by(2).peekable();
    let mut steps = Vec::new();

    while let Some(block) = blocks.next() {
        let commands = block.strip_prefix("sh\n").unwrap_or_else(|| panic!("not an sh block: {block}"));
        let output = blocks.next_if(|block| block.starts_with("text\n")).unwrap_or_default();
        steps.push(Step { commands, shown_output: output.trim_start_matches("text\n") });
    }
    steps
}

pub(crate) fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    page.split("\n## ").find(|section| section.lines().next() == Some(heading)).unwrap()
}

fn collapse_spaces(line: &str) -> String {
    Vec::from_iter(line.split_whitespace()).join(" ")
}

#[test]
fn shown_output_must_match_whole_lines_in_order() {
    let steps = steps("```sh\ncd\n```\nThen:\n```sh\nls\n```\n\n```text\na-...   Ready\nb.c\n```\n");
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step.commands)), ["cd\n", "ls\n"]);

    steps[1].check("a-1 Ready\nother\nb.c\n").unwrap();
    for output in ["", "b.c\na-1 Ready", "a-1 NotReady\nb.c", "a-1 Ready\nbxc", "a-1 Ready\nb.cd"] {
        assert!(steps[1].check(output).is_err(), "{output:?}");
    }
}
