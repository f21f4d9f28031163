//! Parses plugin scores from the upstream scheduler's log.

use std::collections::BTreeMap;

/// Returns the weighted scores that were logged for a pod (`namespace/name`), keyed by plugin and node.
pub(super) fn parse_scores(log: &str, pod: &str) -> BTreeMap<(String, String), i64> {
    let marker = format!("\"Plugin scored node for pod\" pod=\"{pod}\" ");
    let lines = log.lines().filter_map(|line| Some(line.split_once(&marker)?.1));
    lines
        .filter_map(|line| {
            let [plugin, node] = ["plugin", "node"].map(|name| field(line, name));
            let score = line.rsplit_once("score=")?.1.trim().parse().ok()?;
            Some(((plugin?, node?), score))
        })
        .collect()
}

fn field(line: &str, name: &str) -> Option<String> {
    let (_, rest) = line.split_once(&format!("{name}=\""))?;
    Some(rest.split_once('"')?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_scores_are_parsed_from_scheduler_log() {
        let log = "I0101 00:00:00.000000       1 schedule_one.go:815] \"Plugin scored node for pod\" pod=\"n0/new-1\" \
            plugin=\"NodeAffinity\" node=\"node-2\" score=200\nsomething else\n";
        let expected = [(("NodeAffinity".to_owned(), "node-2".to_owned()), 200)].into();
        assert_eq!(parse_scores(log, "n0/new-1"), expected);
        assert!(parse_scores(log, "n0/new").is_empty());
    }
}
