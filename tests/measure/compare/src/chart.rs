//! The throughput as an SVG bar chart.
//!
//! All bars of the first store have the same length, so the other bars show the ratios. The chart has its own background, which keeps
//! it readable on light and dark pages.

use crate::results::{Comparison, Figures, base_name, number, ratio};

const WIDTH: usize = 800;
const MARGIN: usize = 20;
const TITLE_HEIGHT: usize = 56;
const ROW_HEIGHT: usize = 22;
const GROUP_GAP: usize = 14;
const BARS_LEFT: usize = 330;
const LONGEST_BAR: f64 = 290.0;
/// Colours of the bars, in the order of the stores.
const COLOURS: [&str; 3] = ["#8c959f", "#0969da", "#80b8f5"];

/// Returns an SVG document with one bar for each operation and store.
pub fn chart(comparisons: &[Comparison]) -> String {
    let highest = comparisons.iter().flat_map(relative_throughputs).fold(1.0, f64::max);
    let (mut elements, mut top) = (String::new(), TITLE_HEIGHT);
    for comparison in comparisons {
        elements += &text(MARGIN, top, "", comparison.operation.title());
        for (index, relative) in relative_throughputs(comparison).enumerate() {
            let (width, colour) = (relative / highest * LONGEST_BAR, COLOURS[index % COLOURS.len()]);
            let figures = &comparison.stores[index];
            let base = (index > 0).then_some(&comparison.stores[0]);
            elements += &text(BARS_LEFT - 8, top, r#" text-anchor="end""#, &figures.store);
            elements += &format!(r#"<rect x="{BARS_LEFT}" y="{top}" width="{width:.1}" height="18" fill="{colour}"/>"#);
            elements += "\n";
            elements += &text(BARS_LEFT + width as usize + 8, top, "", &label(figures, base));
            top += ROW_HEIGHT;
        }
        top += GROUP_GAP;
    }
    let (title, height) = (format!("Operations per second, relative to {}", base_name(comparisons)), top);
    let heading = text(MARGIN, MARGIN - 4, r#" font-size="16" font-weight="bold""#, &title);
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">
<title>{title}</title>
<rect width="100%" height="100%" rx="8" fill="#f6f8fa"/>
<g font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">
{heading}{elements}</g>
</svg>
"##
    )
}

/// Returns the throughput of each store divided by that of the first, or 0 if the first has none.
fn relative_throughputs(comparison: &Comparison) -> impl Iterator<Item = f64> {
    let ratios = comparison.stores.iter().map(|figures| figures.per_second / comparison.stores[0].per_second);
    ratios.map(|ratio| if ratio.is_finite() { ratio } else { 0.0 })
}

fn label(figures: &Figures, base: Option<&Figures>) -> String {
    let ratio = base.map(|base| format!(" ({})", ratio(figures.per_second, base.per_second))).unwrap_or_default();
    let errors = if figures.errors > 0 { format!(", errors: {}", figures.errors) } else { String::new() };
    format!("{}{ratio}{errors}", number(figures.per_second))
}

/// Returns a line of text in the row that starts at `top`.
fn text(x: usize, top: usize, attributes: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x=\"{x}\" y=\"{}\"{attributes}>{content}</text>\n", top + 14)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::Operation;
    use crate::results::tests::sample;

    fn comparison(operation: Operation, etcd: u64, annulus: u64, errors: u64) -> Comparison {
        Comparison::new(operation, [("etcd", vec![sample(etcd, 0)]), ("Annulus", vec![sample(annulus, errors)])])
    }

    fn bar_widths(chart: &str) -> Vec<&str> {
        let bars = chart.lines().filter(|line| line.starts_with("<rect x="));
        bars.filter_map(|bar| bar.split_once("width=\"")?.1.split('"').next()).collect()
    }

    #[test]
    fn bars_show_the_ratios_and_labels_show_the_figures() {
        let chart = chart(&[comparison(Operation::Put, 6000, 24_000, 0), comparison(Operation::Txn, 800, 400, 3)]);
        assert_eq!(bar_widths(&chart), ["72.5", "290.0", "72.5", "36.2"]);
        for label in [">Put<", ">3,000<", ">12,000 (4.0 ×)<", ">200 (0.50 ×), errors: 3<"] {
            assert!(chart.contains(label), "{label} is missing from {chart}");
        }
    }

    #[test]
    fn there_are_no_bars_if_etcd_completed_no_operation() {
        assert_eq!(bar_widths(&chart(&[comparison(Operation::Put, 0, 100, 0)])), ["0.0", "0.0"]);
    }
}
