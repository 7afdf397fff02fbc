//! Charts as SVG. The numbers are also in a table or in the titles of the bars.

use maud::{Markup, html};

use crate::usage_report::{Report, ReportTotals};

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 120.0;

/// A bar for each period of a report without groups. `show` returns the height and the text of it.
pub(super) fn bars(
    title: &str,
    report: &Report,
    show: impl Fn(&ReportTotals) -> (f64, String),
) -> Markup {
    let bars = report.data.iter().map(|row| {
        let (value, text) = show(&row.totals);
        (
            report.place_of(row),
            value,
            format!("{}: {text}", row.from),
            text,
        )
    });
    let bars: Vec<_> = bars.collect();
    let most = bars.iter().map(|bar| bar.1).fold(0.0, f64::max);
    let top = bars.iter().find(|bar| bar.1 == most && most > 0.0);
    html! {
        figure {
            figcaption { (title) @if let Some((.., text)) = top { " (most: " (text) ")" } }
            svg viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) role="img" aria-label=(title) preserveAspectRatio="none" {
                @for ((from, to), value, label, _) in &bars {
                    @let height = if most > 0.0 { value / most * HEIGHT } else { 0.0 };
                    rect x=(format!("{:.1}", from * WIDTH)) y=(format!("{:.1}", HEIGHT - height))
                        width=(format!("{:.1}", (to - from) * WIDTH * 0.8)) height=(format!("{height:.1}")) {
                        title { (label) }
                    }
                }
            }
        }
    }
}
