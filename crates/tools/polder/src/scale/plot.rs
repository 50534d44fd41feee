//! A day as a picture: load, nodes and cost above each other, as SVG that is readable on light and dark pages.

use super::day::{Day, MINUTES, Minute};
use super::simulate::dollars;
use std::fmt::Write as _;

const WIDTH: u64 = 860;
/// Where the panels begin and end from left to right; figures stand before them.
const LEFT: u64 = 70;
const RIGHT: u64 = 840;
/// From the top of a panel to that of the next one, and its height.
const PANEL_STEP: u64 = 180;
const PANEL_HEIGHT: u64 = 120;
const FIRST_TOP: u64 = 44;
/// The most grid lines of a panel, besides that of zero.
const GRID_LINES_MAX: u64 = 4;
/// Minutes between two points of a curve.
const CURVE_MINUTES: usize = 5;

const STYLE: &str = "\
text{font:13px system-ui,sans-serif;fill:#57606a}.paper{fill:#fff}.grid{stroke:#d8dee4}
.a{fill:#0969da}.b{fill:#bc4c00}path{stroke-width:2}
path.a{stroke:#0969da;fill:none}path.b{stroke:#bc4c00;fill:none}
@media(prefers-color-scheme:dark){text{fill:#9da7b3}.paper{fill:#0d1117}.grid{stroke:#30363d}
.a{fill:#58a6ff}.b{fill:#f0883e}path.a{stroke:#58a6ff}path.b{stroke:#f0883e}}";

/// How a line goes from one value to the next.
#[derive(Clone, Copy)]
enum Shape {
    Curve,
    Steps,
}

/// A line with its name.
struct Line {
    name: String,
    shape: Shape,
    values: Vec<u64>,
}

/// Lines over one scale.
struct Panel {
    lines: Vec<Line>,
    /// Formats the label of a grid line.
    label: fn(u64) -> String,
}

/// Draws it. The same day gives the same bytes.
pub fn draw(day: &Day) -> String {
    let line = |name: &str, shape, value: fn(&Minute) -> u64| Line {
        name: name.to_owned(),
        shape,
        values: day.minutes.iter().map(value).collect(),
    };
    let total = day.cents_without_scaling();
    let fixed = Line {
        name: format!("with {} nodes all day: {}", day.nodes_most(), dollars(total)),
        shape: Shape::Curve,
        values: (0..=MINUTES).map(|minute| total * minute / MINUTES).collect(),
    };
    let mut cost = line("", Shape::Curve, |minute| minute.cents);
    cost.name = format!("cost: {}", dollars(day.cents()));
    let requests = vec![
        line("requests a second", Shape::Curve, |minute| minute.load),
        line("what the nodes can answer", Shape::Steps, |minute| minute.capacity),
    ];
    let nodes = vec![line("nodes", Shape::Steps, |minute| minute.nodes)];
    let panels = [
        Panel { lines: requests, label: |value| format!("{},000", value / 1_000) },
        Panel { lines: nodes, label: |value| value.to_string() },
        Panel { lines: vec![cost, fixed], label: |value| format!("${}", value / 100) },
    ];
    let height = FIRST_TOP + PANEL_STEP * panels.len() as u64;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\">\n\
         <title>A day of load, the nodes that follow it, and what they cost</title>\n<style>{STYLE}</style>\n\
         <rect class=\"paper\" width=\"{WIDTH}\" height=\"{height}\"/>\n"
    );
    for (top, panel) in (FIRST_TOP..).step_by(PANEL_STEP as usize).zip(&panels) {
        draw_panel(&mut out, top, panel);
    }
    out.push_str("</svg>\n");
    out
}

/// Writing to a String cannot fail, so the results are ignored.
fn draw_panel(out: &mut String, top: u64, panel: &Panel) {
    let lines = &panel.lines;
    let most = lines.iter().flat_map(|line| &line.values).max().copied().unwrap_or(0);
    let step = grid_step(most);
    let scale = Scale { bottom: top + PANEL_HEIGHT, most: most.div_ceil(step).max(1) * step };
    for value in (0..=scale.most).step_by(step as usize) {
        let y = scale.y(value);
        let _ = writeln!(out, "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{RIGHT}\" y1=\"{y}\" y2=\"{y}\"/>");
        let text = if value == 0 { "0".to_owned() } else { (panel.label)(value) };
        let _ = writeln!(out, "<text x=\"{}\" y=\"{y}\" dy=\"4\" text-anchor=\"end\">{text}</text>", LEFT - 8);
    }
    for hour in (0..=24).step_by(4) {
        let (x, y) = (Scale::x(hour * 60), scale.bottom + 18);
        let _ = writeln!(out, "<text x=\"{x}\" y=\"{y}\" text-anchor=\"middle\">{hour}:00</text>");
    }
    let _ = write!(out, "<text x=\"{LEFT}\" y=\"{}\">", top - 12);
    for (line, class) in lines.iter().zip(["a", "b"]) {
        let gap = if class == "a" { 0 } else { 24 };
        let _ = write!(out, "<tspan class=\"{class}\" dx=\"{gap}\">{}</tspan>", line.name);
    }
    out.push_str("</text>\n");
    // The first line is the one that counts: it is drawn over the other.
    for (line, class) in lines.iter().zip(["a", "b"]).rev() {
        let _ = writeln!(out, "<path class=\"{class}\" d=\"{}\"/>", scale.path(line));
    }
}

/// The distance between grid lines: 1, 2 or 5 times a power of ten.
fn grid_step(most: u64) -> u64 {
    let mut steps = (0..18).flat_map(|zeros| [1, 2, 5].map(|digit| digit * 10_u64.pow(zeros)));
    steps.find(|step| step * GRID_LINES_MAX >= most).unwrap_or(u64::MAX)
}

/// Where values are in a panel.
struct Scale {
    bottom: u64,
    /// The value at the top.
    most: u64,
}

impl Scale {
    fn x(minute: u64) -> String {
        tenths(LEFT * 10 + (RIGHT - LEFT) * 10 * minute / MINUTES)
    }

    fn y(&self, value: u64) -> String {
        tenths(self.bottom * 10 - PANEL_HEIGHT * 10 * value / self.most)
    }

    fn path(&self, line: &Line) -> String {
        let mut path = String::new();
        let points = (0..).zip(&line.values);
        match line.shape {
            Shape::Curve => {
                for (minute, value) in points.step_by(CURVE_MINUTES) {
                    let verb = if minute == 0 { 'M' } else { 'L' };
                    let _ = write!(path, "{verb}{} {}", Scale::x(minute), self.y(*value));
                }
            }
            Shape::Steps => {
                let mut before = None;
                for (minute, value) in points {
                    let (x, y) = (Scale::x(minute), self.y(*value));
                    let _ = match before {
                        None => write!(path, "M{x} {y}"),
                        Some(before) if before != value => write!(path, "H{x}V{y}"),
                        Some(_) => Ok(()),
                    };
                    before = Some(value);
                }
                let _ = write!(path, "H{RIGHT}");
            }
        }
        path
    }
}

/// A length in tenths, as SVG writes it.
fn tenths(length: u64) -> String {
    match length % 10 {
        0 => (length / 10).to_string(),
        rest => format!("{}.{rest}", length / 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_across_have_round_values() {
        assert_eq!([0, 3, 9, 160_000, 225_000].map(grid_step), [1, 1, 5, 50_000, 100_000]);
        assert_eq!([700, 705].map(tenths), ["70", "70.5"]);
    }

    #[test]
    fn steps_are_written_where_something_changes() {
        let line = Line { name: String::new(), shape: Shape::Steps, values: vec![0, 0, 5, 5] };
        let scale = Scale { bottom: 100, most: 10 };
        assert_eq!(scale.path(&line), "M70 100H71V40H840");
    }
}
