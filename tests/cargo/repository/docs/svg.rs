//! Line plots for the documents, rendered from CSV to SVG. The plots use the text colour of the page.
//!
//! The first line of the CSV is the title, the second the unit of the values. Each further line is `series,number,value`,
//! where the number is one of nodes or callers.

use std::collections::BTreeMap;
use std::fmt::Write;

/// The folders that contain CSV files and their plots.
pub(super) const PLOT_DIRS: [&str; 2] = ["tests/virtual-time/plots", "book/src/reference/performance"];

const WIDTH: f64 = 680.0;
const HEIGHT: f64 = 300.0;
/// The margins: axis labels are on the left and at the bottom, the names of the series on the right.
const LEFT: f64 = 50.0;
const RIGHT: f64 = 230.0;
const TOP: f64 = 34.0;
const BOTTOM: f64 = 34.0;
/// The dash patterns of the lines, which distinguish them without colours.
const DASHES: [&str; 4] = ["none", "6 3", "2 3", "9 3 2 3"];

/// A line of a plot: its name and its points.
type Series = (String, Vec<(f64, f64)>);

/// Renders a CSV file as SVG.
///
/// # Errors
///
/// Returns an error if a line does not have three valid columns, or if there are no values.
pub(super) fn render(csv: &str) -> Result<String, String> {
    let mut lines = csv.lines();
    let (Some(title), Some(unit)) = (lines.next(), lines.next()) else {
        return Err("the first two lines must be a title and a unit".into());
    };
    let all = parse_series(lines)?;
    let points = || all.iter().flat_map(|(_, points)| points.iter().copied());
    let (n_min, n_max) = points().fold((f64::MAX, 1.0_f64), |(a, b), (n, _)| (a.min(n), b.max(n)));
    let value_max = points().map(|(_, value)| value).fold(0.0, f64::max);
    let step = grid_step(value_max);
    let top = (value_max / step).ceil() * step;
    let x =
        |n: f64| LEFT + (n / n_min).ln() / (n_max / n_min).ln().max(f64::EPSILON) * (WIDTH - LEFT - RIGHT);
    let y = |value: f64| HEIGHT - BOTTOM - value / top * (HEIGHT - TOP - BOTTOM);
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" style=\"color:#222;background:#fff\" role=\"img\" \
         aria-label=\"{title}\" fill=\"currentColor\" font-size=\"12\" font-family=\"sans-serif\">\n\
         <text x=\"{LEFT}\" y=\"16\">{title} ({unit})</text>\n"
    );
    let mut write = |line: String| writeln!(out, "{line}").expect("writing to a string cannot fail");
    for tick in (0..).map(|n| f64::from(n) * step).take_while(|tick| *tick <= top) {
        let (at, end) = (y(tick), WIDTH - RIGHT);
        write(format!(
            "<path d=\"M{LEFT} {at:.1}H{end}\" stroke=\"currentColor\" stroke-opacity=\"0.2\"/>\
             <text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{tick}</text>",
            LEFT - 6.0,
            at + 4.0
        ));
    }
    let sizes: BTreeMap<u64, f64> = points().map(|(n, _)| (n as u64, n)).collect();
    for (label, n) in sizes {
        let at = x(n);
        write(format!(
            "<text x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\">{label}</text>",
            HEIGHT - BOTTOM + 18.0
        ));
    }
    for (index, (name, points)) in all.iter().enumerate() {
        let path: Vec<_> = points.iter().map(|&(n, v)| format!("{:.1} {:.1}", x(n), y(v))).collect();
        let (dash, key) = (DASHES[index % DASHES.len()], TOP + 8.0 + 20.0 * index as f64);
        let (from, to) = (WIDTH - RIGHT + 14.0, WIDTH - RIGHT + 44.0);
        write(format!(
            "<path d=\"M{} M{from} {key}H{to}\" fill=\"none\" stroke=\"currentColor\" stroke-width=\"2\" \
             stroke-dasharray=\"{dash}\"/><text x=\"{}\" y=\"{}\">{name}</text>",
            path.join("L"),
            to + 6.0,
            key + 4.0
        ));
    }
    out.push_str("</svg>\n");
    Ok(out)
}

fn parse_series<'a>(lines: impl Iterator<Item = &'a str>) -> Result<Vec<Series>, String> {
    let mut all: Vec<Series> = Vec::new();
    for line in lines {
        let invalid = || format!("invalid line `{line}`: expected `series,number,value`");
        let mut cells = line.split(',');
        let (Some(name), Some(n), Some(value), None) =
            (cells.next(), cells.next(), cells.next(), cells.next())
        else {
            return Err(invalid());
        };
        let point = (n.parse().map_err(|_| invalid())?, value.parse().map_err(|_| invalid())?);
        match all.iter_mut().find(|(known, _)| known == name) {
            Some((_, points)) => points.push(point),
            None => all.push((name.to_owned(), vec![point])),
        }
    }
    if all.is_empty() { Err("the file contains no values".into()) } else { Ok(all) }
}

/// Returns a round distance between grid lines that results in four to ten of them.
fn grid_step(value_max: f64) -> f64 {
    let decade = 10_f64.powf(value_max.max(f64::MIN_POSITIVE).log10().floor());
    let share = value_max / decade;
    decade
        * if share < 2.0 {
            0.25
        } else if share < 5.0 {
            0.5
        } else {
            1.0
        }
}
