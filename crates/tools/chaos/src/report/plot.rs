//! The timeline as SVG: throughput, latency and each shard's outages over one time axis, under the bands of the faults. The page's style
//! sheet colours it.

use super::html::escape;
use super::{Interval, Report};
use std::fmt::Write as _;

const WIDTH: f64 = 1080.0;
/// Where the panels begin and end; labels stand to their left.
const LEFT: f64 = 120.0;
const RIGHT: f64 = 1064.0;
/// The room above the panels for the faults' labels, and above each panel for its heading.
const TOP: f64 = 36.0;
const HEADING: f64 = 34.0;
const PANEL_HEIGHT: f64 = 130.0;
const ROW_HEIGHT: f64 = 18.0;
/// A generous width of one character of a label.
const CHAR_WIDTH: f64 = 7.0;
/// The latency axis, in milliseconds and as labels. Each is ten times the one before.
const LATENCY_MIN_MS: f64 = 0.1;
const LATENCIES: [&str; 6] = ["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"];

struct Plot<'a> {
    report: &'a Report,
    svg: String,
    /// Where the next panel begins.
    y: f64,
}

pub(super) fn draw(report: &Report) -> String {
    let mut plot = Plot { report, svg: String::new(), y: TOP };
    plot.throughput();
    plot.latency();
    plot.shards();
    plot.time_axis();
    // The bands go behind the panels, but need their height.
    let panels = std::mem::take(&mut plot.svg);
    plot.faults();
    format!(
        "<svg viewBox=\"0 0 {WIDTH} {}\" role=\"img\" aria-label=\"Operations, latency and outages during each fault\">\n{}{panels}</svg>",
        plot.y + 24.0,
        plot.svg
    )
}

/// The smallest of 1, 2, 5, 10, 20, … that divides `span` into at most `parts`.
fn round_step(span: f64, parts: f64) -> f64 {
    let mut steps = (0..12).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power)));
    steps.find(|step| step * parts >= span).unwrap_or(span)
}

impl Plot<'_> {
    fn x(&self, seconds: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * (seconds / self.report.seconds.max(1.0)).min(1.0)
    }

    /// The left and right edge of an interval.
    fn edges(&self, index: usize) -> (f64, f64) {
        let width = self.report.timeline.interval_seconds;
        (self.x(index as f64 * width), self.x((index + 1) as f64 * width))
    }

    fn text(&mut self, x: f64, y: f64, anchor: &str, class: &str, text: &str) {
        let text = escape(text);
        let _ = writeln!(
            self.svg,
            "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" class=\"{class}\">{text}</text>"
        );
    }

    fn rect(&mut self, (left, right): (f64, f64), y: f64, height: f64, class: &str, tooltip: &str) {
        let (width, tooltip) = (right - left, escape(tooltip));
        let _ = writeln!(
            self.svg,
            "<rect x=\"{left:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" class=\"{class}\"><title>{tooltip}</title></rect>"
        );
    }

    fn grid_line(&mut self, y: f64, label: &str) {
        let _ = writeln!(self.svg, "<path d=\"M{LEFT} {y:.1}H{RIGHT}\" class=\"grid\"/>");
        self.text(LEFT - 8.0, y + 4.0, "end", "", label);
    }

    /// A panel's heading, and its legend of classes and their names.
    fn heading(&mut self, title: &str, legend: &[(&str, &str)]) {
        self.y += HEADING;
        let (y, mut x) = (self.y - 10.0, RIGHT);
        self.text(0.0, y, "start", "heading", title);
        for (class, name) in legend.iter().rev() {
            x -= name.len() as f64 * CHAR_WIDTH + 22.0;
            self.rect((x, x + 10.0), y - 9.0, 10.0, class, name);
            self.text(x + 14.0, y, "start", "", name);
        }
    }

    fn throughput(&mut self) {
        let classes = ["acknowledged", "refused", "unknown"];
        self.heading("Operations per second", &classes.map(|class| (class, class)));
        let timeline = &self.report.timeline;
        let rates = |interval: &Interval| {
            let counts = interval.operations;
            [counts.acknowledged, counts.refused, counts.unknown].map(|count| count as f64 / timeline.interval_seconds)
        };
        let highest = timeline.intervals.iter().map(|interval| rates(interval).iter().sum()).fold(1.0, f64::max);
        let step = round_step(highest, 4.0);
        let lines = (highest / step).ceil();
        let (bottom, scale) = (self.y + PANEL_HEIGHT, PANEL_HEIGHT / (lines * step));
        for rate in (0..=lines as u32).map(|line| f64::from(line) * step) {
            self.grid_line(bottom - rate * scale, &rate.to_string());
        }
        for (index, interval) in timeline.intervals.iter().enumerate() {
            let ((left, right), mut y) = (self.edges(index), bottom);
            for (rate, class) in rates(interval).into_iter().zip(classes).filter(|(rate, _)| *rate > 0.0) {
                y -= rate * scale;
                let tooltip =
                    format!("{:.2} s: {rate:.0} {class} per second", index as f64 * timeline.interval_seconds);
                self.rect((left, (right - 0.6).max(left)), y, rate * scale, class, &tooltip);
            }
        }
        self.y = bottom;
    }

    fn latency(&mut self) {
        self.heading("Latency of acknowledged operations", &[("median", "median"), ("slowest", "slowest")]);
        let (bottom, decades) = (self.y + PANEL_HEIGHT, (LATENCIES.len() - 1) as f64);
        for (decade, label) in LATENCIES.iter().enumerate() {
            self.grid_line(bottom - decade as f64 / decades * PANEL_HEIGHT, label);
        }
        for class in ["slowest", "median"] {
            let (mut path, mut is_drawing) = (String::new(), false);
            for (index, interval) in self.report.timeline.intervals.iter().enumerate() {
                let latency = if class == "median" { interval.median_ms } else { interval.max_ms };
                if let Some(ms) = latency {
                    let (left, right) = self.edges(index);
                    let y = bottom - (ms / LATENCY_MIN_MS).log10().clamp(0.0, decades) / decades * PANEL_HEIGHT;
                    // The empty step makes a single point visible.
                    let _ = write!(path, "{}{:.1} {y:.1}h0", if is_drawing { 'L' } else { 'M' }, (left + right) / 2.0);
                }
                is_drawing = latency.is_some();
            }
            let _ = writeln!(self.svg, "<path d=\"{path}\" class=\"{class}\"/>");
        }
        self.y = bottom;
    }

    fn shards(&mut self) {
        self.heading("Shards", &[("serving", "accepts writes"), ("outage", "outage")]);
        let report = self.report;
        for shard in &report.timeline.shards {
            self.text(LEFT - 8.0, self.y + 10.0, "end", "", &shard.shard);
            self.rect((LEFT, RIGHT), self.y, 12.0, "serving", &shard.shard);
            for [from, to] in &shard.outages {
                let tooltip = format!("{from:.2} s: no write for {:.2} s", to - from);
                self.rect((self.x(*from), self.x(*to)), self.y, 12.0, "outage", &tooltip);
            }
            self.y += ROW_HEIGHT;
        }
        self.anomalies("lost", "lost writes", |interval| interval.writes_lost);
        self.anomalies("stale", "stale reads", |interval| interval.stale_reads);
    }

    /// A row of marks, if there are any.
    fn anomalies(&mut self, class: &str, name: &str, count: fn(&Interval) -> usize) {
        let counts: Vec<usize> = self.report.timeline.intervals.iter().map(count).collect();
        if counts.iter().all(|count| *count == 0) {
            return;
        }
        self.text(LEFT - 8.0, self.y + 10.0, "end", &format!("heading {class}"), name);
        for (index, count) in counts.into_iter().enumerate().filter(|(_, count)| *count > 0) {
            self.rect(self.edges(index), self.y, 12.0, class, &format!("{name}: {count}"));
        }
        self.y += ROW_HEIGHT;
    }

    fn time_axis(&mut self) {
        let step = round_step(self.report.seconds, 14.0);
        for seconds in (0..=(self.report.seconds / step) as u32).map(|tick| f64::from(tick) * step) {
            let _ = writeln!(self.svg, "<path d=\"M{:.1} {:.1}v6\" class=\"grid\"/>", self.x(seconds), self.y - 4.0);
            self.text(self.x(seconds), self.y + 16.0, "middle", "", &format!("{seconds} s"));
        }
    }

    fn faults(&mut self) {
        let report = self.report;
        for (index, fault) in report.faults.iter().enumerate() {
            let (left, undone) = (self.x(fault.injected_at), self.x(fault.undone_at));
            let recovered = self.x(fault.recovered_at.unwrap_or(report.seconds));
            let nodes = if fault.nodes.len() > 1 { "all nodes".to_owned() } else { fault.nodes.concat() };
            let (number, name) = ((index + 1).to_string(), format!("{} {}", index + 1, fault.fault));
            self.rect((left, undone), 0.0, self.y, "fault", &format!("{name} on {nodes}"));
            self.rect((undone, recovered), 0.0, self.y, "recovery", &format!("recovery from {name}"));
            let room = report.faults.get(index + 1).map_or(WIDTH, |next| self.x(next.injected_at)) - left - 4.0;
            let fits = |label: &String| label.chars().count() as f64 * CHAR_WIDTH <= room;
            if let Some(label) = [name, number].into_iter().find(fits) {
                self.text(left + 4.0, 15.0, "start", "heading", &label);
            }
            if fits(&nodes) {
                self.text(left + 4.0, 30.0, "start", "", &nodes);
            }
        }
    }
}
