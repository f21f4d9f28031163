//! Plots the scale benchmark's results as SVG.

use crate::measurement::Measurement;

/// The measurement name and title of each panel.
const PANELS: [(&str, &str); 5] = [
    ("net-cpu-per-pod-ms", "CPU for a pod, ms"),
    ("cpu-per-node-second-us", "CPU for a node, µs per second"),
    ("create-peak-mib", "peak memory, MiB"),
    ("create-call-p99-ms", "p99 of calls, ms"),
    ("create-pod-start-p99-ms", "p99 of pod start, ms"),
];
const WIDTH: usize = 240;
const BASE: f64 = 190.0;

pub(super) fn svg(sizes: &[usize], figures: &[Measurement], peer: &str) -> String {
    let panels = PANELS.iter().enumerate().map(|(at, (name, title))| {
        let find = |size: &usize| {
            Some((*size, figures.iter().find(|figure| figure.name == format!("{size}-{name}"))?))
        };
        let points: Vec<_> = sizes.iter().filter_map(find).collect();
        format!("<g transform=\"translate({})\">\n{}</g>\n", at * WIDTH, panel(title, &points))
    });
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {} 240\" font-family=\"sans-serif\" font-size=\"12\" text-anchor=\"middle\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{}\
         <text x=\"50%\" y=\"232\">nodes with 30 pods each: <tspan fill=\"#0b62b5\">cluster</tspan> and \
         <tspan fill=\"#b8480a\">{peer}</tspan></text>\n</svg>\n",
        PANELS.len() * WIDTH,
        panels.collect::<String>(),
    )
}

/// Draws one panel. Both axes are linear and start at zero.
fn panel(title: &str, points: &[(usize, &Measurement)]) -> String {
    let widest = points.iter().map(|(size, _)| *size).max().unwrap_or(1) as f64;
    let highest = points
        .iter()
        .map(|(_, figure)| figure.ours.max(figure.peer.unwrap_or(0.0)))
        .fold(f64::MIN_POSITIVE, f64::max);
    let x = |size: usize| 20.0 + 190.0 * size as f64 / widest;
    let curve = |colour: &str, value: fn(&Measurement) -> Option<f64>| {
        let values = points.iter().filter_map(|(size, figure)| Some((x(*size), value(figure)?)));
        let marks: Vec<_> = values.map(|(x, value)| (x, BASE - 140.0 * value / highest, value)).collect();
        let line: String = marks.iter().map(|(x, y, _)| format!("{x:.0},{y:.0} ")).collect();
        let dots = marks.iter().map(|(x, y, value)| {
            let digits = usize::from(*value < 100.0);
            format!("<circle cx=\"{x:.0}\" cy=\"{y:.0}\" r=\"3\"/><text x=\"{x:.0}\" y=\"{y:.0}\" dy=\"-8\">{value:.digits$}</text>\n")
        });
        format!(
            "<g fill=\"{colour}\"><polyline points=\"{line}\" fill=\"none\" stroke=\"{colour}\"/>\n{}</g>\n",
            dots.collect::<String>()
        )
    };
    let ticks: String = points
        .iter()
        .map(|(size, _)| format!("<text x=\"{:.0}\" y=\"206\">{size}</text>\n", x(*size)))
        .collect();
    let frame = format!(
        "<text x=\"120\" y=\"18\" font-weight=\"bold\">{title}</text><path d=\"M20 30V{BASE}H225\" fill=\"none\" stroke=\"gray\"/>\n"
    );
    [frame, ticks, curve("#0b62b5", |figure| Some(figure.ours)), curve("#b8480a", |figure| figure.peer)]
        .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plot_draws_labelled_point_per_value() {
        let figures = [
            Measurement::new("500-net-cpu-per-pod-ms", 2.5).with_peer(50.0),
            Measurement::new("5000-net-cpu-per-pod-ms", 3.0),
        ];
        let svg = svg(&[500, 5000], &figures, "stock");
        assert_eq!(svg.matches("<circle").count(), 3);
        assert!(
            svg.contains(r#"<circle cx="39" cy="50" r="3"/><text x="39" y="50" dy="-8">50.0</text>"#),
            "{svg}"
        );
    }
}
