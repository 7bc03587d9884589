//! Time-series charts, and the HTML page around them, for the reports of `torture` and `bench`.
//!
//! A report is one file without scripts, so that it stays readable for years. This module does not
//! know what the numbers mean.
//!
//! Invariant: titles, headings and names are escaped, so that they are shown as text.

use std::fmt::Write as _;

const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 180.0;
/// The height of a chart with its time labels.
const LABELLED_HEIGHT: f64 = HEIGHT + 16.0;
/// The space above the curves, for their names.
const LEGEND_HEIGHT: f64 = 14.0;
/// The space around the charts that `sheet` stacks in one SVG file. It also holds their headings.
const MARGIN: f64 = 30.0;

/// Colours of the curves, light first.
const COLOURS: [&str; 3] = ["#7aa6c2", "#3b6f8f", "#c0392b"];

/// The CSS of a chart, for both HTML pages and SVG files.
const STYLE: &str = "text{font:11px system-ui,sans-serif;fill:#555}.band{fill:#e0a030;opacity:.18}\
                     .grid{stroke:#ddd}";

/// A curve's values, at equal intervals of time. `None` leaves a gap in the line.
pub type Values = Vec<Option<f64>>;

/// A span of time that is marked behind the curves.
#[derive(Debug, Clone)]
pub struct Band {
    /// The tooltip.
    pub name: String,
    /// Its beginning, in seconds.
    pub from_s: f64,
    /// Its end, in seconds.
    pub to_s: f64,
}

/// A page with a heading and `body`, which is HTML.
#[must_use]
pub fn page(title: &str, heading: &str, body: &str) -> String {
    format!(
        "<!doctype html><meta charset=\"utf-8\"><title>{}</title>\n\
         <style>body{{font:15px/1.5 system-ui,sans-serif;max-width:{WIDTH}px;margin:2em auto;padding:0 1em}}\
         svg{{width:100%;height:auto;background:#fafafa;border:1px solid #ddd}}\
         pre{{white-space:pre-wrap;background:#fafafa;border:1px solid #ddd;padding:1em}}\
         {STYLE}\
         td,th{{text-align:left;padding:.1em 1em .1em 0;vertical-align:top}}</style>\n\
         <h1>{}</h1>\n{body}",
        escaped(title),
        escaped(heading)
    )
}

/// Draws one chart as SVG. Its time axis spans `seconds`, and each curve comes with its name.
#[must_use]
pub fn curves(seconds: f64, bands: &[Band], curves: &[(&str, Values)]) -> String {
    let end = seconds.max(f64::MIN_POSITIVE);
    let values = curves.iter().flat_map(|(_, values)| values.iter().flatten());
    let top = round_up_to_one_digit(values.fold(1.0, |top: f64, value| top.max(*value)));
    let y_of = |value: f64| HEIGHT - value / top * (HEIGHT - LEGEND_HEIGHT);
    let mut svg = format!("<svg viewBox=\"0 0 {WIDTH} {LABELLED_HEIGHT}\">\n");
    for band in bands {
        let from = band.from_s / end * WIDTH;
        let width = ((band.to_s - band.from_s) / end * WIDTH).max(1.0);
        // Writing to a string cannot fail, so the results are ignored.
        let _ = writeln!(
            svg,
            "<rect class=\"band\" x=\"{from:.1}\" y=\"0\" width=\"{width:.1}\" height=\"{HEIGHT}\">\
             <title>{}</title></rect>",
            escaped(&band.name)
        );
    }
    for value in [0.0, top / 2.0, top] {
        let y = y_of(value);
        let _ = writeln!(
            svg,
            "<path class=\"grid\" d=\"M0 {y:.1}H{WIDTH}\"/><text x=\"4\" y=\"{:.1}\">{value}</text>",
            y - 3.0
        );
    }
    let mut legend = String::new();
    let colours = COLOURS.iter().cycle().skip(usize::from(curves.len() == 1));
    for ((name, values), colour) in curves.iter().zip(colours) {
        let name = escaped(name);
        let point = |(index, value): (usize, &Option<f64>)| {
            // A value is drawn in the middle of its interval.
            let x = (index as f64 + 0.5) / values.len() as f64 * WIDTH;
            let y = y_of((*value)?);
            Some(format!("{x:.1},{y:.1}"))
        };
        let points: Vec<Option<String>> = values.iter().enumerate().map(point).collect();
        for line in points.split(Option::is_none).filter(|line| !line.is_empty()) {
            let line: Vec<&str> = line.iter().flatten().map(String::as_str).collect();
            let _ = writeln!(
                svg,
                "<polyline fill=\"none\" stroke=\"{colour}\" stroke-linecap=\"round\" stroke-width=\"{}\" \
                 points=\"{} {}\"><title>{name}</title></polyline>",
                // A single value is drawn thicker, so that it shows as a dot.
                if line.len() == 1 { 5 } else { 1 },
                line.join(" "),
                line.last().copied().unwrap_or_default()
            );
        }
        let _ = write!(legend, "<tspan dx=\"12\" style=\"fill:{colour}\">{name}</tspan>");
    }
    let _ = writeln!(
        svg,
        "<text x=\"60\" y=\"11\">{legend}</text><text x=\"4\" y=\"{}\">0 s</text>\
         <text x=\"{}\" y=\"{}\" text-anchor=\"end\">{seconds:.0} s</text>\n</svg>",
        HEIGHT + 12.0,
        WIDTH - 4.0,
        HEIGHT + 12.0,
    );
    svg
}

/// Rounds up to one significant digit, for a scale that is easy to read. `value` is at least 1.
fn round_up_to_one_digit(value: f64) -> f64 {
    let unit = 10f64.powi(value.log10() as i32);
    (value / unit).ceil() * unit
}

/// Stacks charts that [`curves`] has drawn into one standalone SVG file, each below its heading.
#[must_use]
pub fn sheet(pictures: &[(&str, String)]) -> String {
    let top_of = |index: usize| MARGIN + index as f64 * (LABELLED_HEIGHT + MARGIN);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{}\" height=\"{}\"><style>{STYLE}</style>\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n",
        WIDTH + 2.0 * MARGIN,
        top_of(pictures.len())
    );
    for (index, (heading, picture)) in pictures.iter().enumerate() {
        let _ = writeln!(
            svg,
            "<g transform=\"translate({MARGIN} {})\"><text y=\"-6\" style=\"font-size:14px\">{}</text>\
             <svg width=\"{WIDTH}\" height=\"{LABELLED_HEIGHT}\">{picture}</svg></g>",
            top_of(index),
            escaped(heading)
        );
    }
    svg + "</svg>\n"
}

/// Text that HTML shows as it is.
#[must_use]
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_has_a_gap_where_there_is_no_value() {
        let values = vec![Some(1.0), Some(2.0), None, Some(4.0)];
        let svg = curves(4.0, &[], &[("rate", values)]);
        assert_eq!(svg.matches("<polyline").count(), 2, "{svg}");
        assert!(page("a<b", "c", &svg).contains("a&lt;b"));
    }

    #[test]
    fn one_moment_is_a_dot_in_the_middle_of_a_scale() {
        let svg = curves(1.0, &[], &[("rate", vec![Some(234.0)])]);
        assert!(svg.contains("stroke-width=\"5\" points=\"500.0,50.5 "), "{svg}");
        assert!([">0<", ">150<", ">300<"].iter().all(|label| svg.contains(label)), "{svg}");
    }

    /// librsvg drops a space at the beginning of a `tspan`.
    #[test]
    fn names_are_text_and_kept_apart() {
        let svg = curves(1.0, &[], &[("a<b", Vec::new()), ("c", Vec::new())]);
        assert_eq!(svg.matches("<tspan dx=").count(), 2, "{svg}");
        assert!(svg.contains(">a&lt;b<"), "{svg}");
    }
}
