//! Draws a stretch of a torture run's timeline as SVG, for the HTML report. Each node has a lane (a
//! horizontal band), and curves below the lanes show the rate and latency of clients' writes.
//!
//! Invariant: a row holds at most one bar for every two pixels, so a chart's size is bounded.

use super::SHORT_RUN_SECONDS_MAX;
use super::timeline::{Ack, InjectedFault, Lane, Span, Timeline, seconds};
use super::words::{clipped, count, counted};
use crate::check::CheckResults;
use crate::note::State;
use purlin_base::ordered::SortDyn as _;

const WIDTH: f64 = 1_088.0;
/// The left and right ends of the time axis.
const LEFT: f64 = 140.0;
const RIGHT: f64 = WIDTH - 28.0;

const BAR_HEIGHT: f64 = 17.0;
const BAR_WIDTH_MIN: f64 = 2.0;
/// The height of the thin bar that shows when a node was the active controller.
const CONTROLLER_HEIGHT: f64 = 4.0;
const CURVE_HEIGHT: f64 = 60.0;
const PADDING: f64 = 7.0;
/// About the width of a letter in a label.
const LETTER_WIDTH: f64 = 6.4;

/// How many faults of one lane are drawn above each other.
const ROWS_MAX: usize = 3;
/// The most intervals into which the time axis is divided.
const TICKS_MAX: f64 = 12.0;
/// The most points in one curve.
const POINTS_MAX: f64 = 240.0;
const LABEL_BYTES_MAX: usize = 32;
const TOOLTIP_BYTES_MAX: usize = 160;

/// The latency axis is logarithmic, from 1 ms to 10 s.
const LATENCY_DECADES: f64 = 4.0;

/// Something that is drawn over a span of time.
struct Bar {
    /// The CSS class, which sets the colour.
    class: &'static str,
    span: Span,
    label: String,
    tooltip: String,
}

pub(super) struct Chart<'a> {
    timeline: &'a Timeline,
    /// The stretch of the run that the chart shows.
    window: Span,
    svg: String,
    /// The top of the next row.
    y: f64,
}

/// Names the colours that the charts of this run use.
pub(super) fn legend(timeline: &Timeline, results: &CheckResults) -> String {
    let has_state = |state| {
        let mut spans = timeline.lanes.values().flat_map(|lane| lane.process.spans(timeline.end_s));
        spans.any(|(_, other)| other == state)
    };
    // A standing cluster is an external one (`--cluster`), which the run did not start.
    let is_standing = timeline.setup.as_ref().is_some_and(|setup| setup.is_standing);
    // Each key has a CSS class that only picks its colour, a label, and whether it is used.
    let keys = [
        ("fault", "Fault, until recovery", !timeline.faults.is_empty()),
        ("follower", "Leads partitions", timeline.has_leaders),
        ("stand-in", "Controller", timeline.has_leaders && !is_standing),
        ("down", "Down", has_state(State::Down)),
        ("paused", "Paused", has_state(State::Paused)),
        ("starved", "Starved of CPU", !timeline.starved.is_empty()),
        ("lost", "Finding", !results.is_good()),
    ];
    let keys = keys.iter().filter(|(.., is_used)| *is_used);
    let keys = keys.map(|(class, name, _)| format!("<span><i class=\"{class}\"></i>{name}</span>"));
    format!("<div class=\"legend\">{}</div>", keys.collect::<String>())
}

impl<'a> Chart<'a> {
    pub(super) fn draw(timeline: &'a Timeline, results: &CheckResults, window: Span) -> String {
        let mut chart = Self { timeline, window, svg: String::new(), y: 0.0 };
        chart.draw_cluster_lane();
        for (node, lane) in &timeline.lanes {
            chart.draw_node_lane(*node, lane);
        }
        chart.draw_starvation_lane();
        // The timeline lacks the writes of the workloads `state` and `share`. If it has less than a
        // tenth of the run's acknowledged records, the curves would misrepresent the run, so they
        // are left out.
        let drawn: usize = timeline.acks.iter().map(|ack| ack.records).sum();
        if drawn > 0 && drawn as u64 >= results.totals.acknowledged / 10 {
            chart.draw_curves();
        }
        chart.draw_event_markers(results);
        let axis = chart.draw_axis();
        format!(
            "<div class=\"scroll\"><svg class=\"timeline\" viewBox=\"0 0 {WIDTH} {}\">\n{axis}{}</svg></div>",
            chart.y, chart.svg
        )
    }

    /// The horizontal position of a time, which is given in seconds since the run began.
    fn x_at(&self, second: f64) -> f64 {
        let share = (second - self.window.from_s) / self.window.length_s();
        LEFT + share.clamp(0.0, 1.0) * (RIGHT - LEFT)
    }

    fn draw_text(&mut self, class: &str, x: f64, y: f64, html: &str) {
        self.svg += &format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{html}</text>");
    }

    /// Begins a lane below a line across the chart.
    fn begin_lane(&mut self, title: &str) {
        self.svg += &format!("\n<path class=\"rule\" d=\"M0 {}H{WIDTH}\"/>", self.y + 0.5);
        self.y += PADDING;
        self.draw_text("title", 16.0, self.y + 13.0, title);
    }

    /// Draws bars that do not overlap, in the order of time. A label that is wider than its bar
    /// is left out, unless `may_overflow`.
    fn draw_row(&mut self, bars: impl IntoIterator<Item = Bar>, height: f64, may_overflow: bool) {
        let mut last_x = f64::MIN;
        for Bar { class, span, label, tooltip } in bars {
            let x = self.x_at(span.from_s).max(last_x + BAR_WIDTH_MIN);
            let end_x = self.x_at(span.to_s);
            if !span.overlaps(self.window) || end_x < x {
                continue;
            }
            last_x = x;
            let width = (end_x - x - 1.0).max(BAR_WIDTH_MIN);
            self.svg += &format!(
                "<g class=\"{class}\"><rect x=\"{x:.1}\" y=\"{}\" width=\"{width:.1}\" height=\"{height}\" \
                 rx=\"2\"><title>{:.1} to {:.1} s: {}</title></rect>",
                self.y,
                span.from_s,
                span.to_s,
                clipped(&tooltip, TOOLTIP_BYTES_MAX)
            );
            if !label.is_empty() && (may_overflow || label_width(&label) <= width) {
                let x = (x + 4.0).min(WIDTH - label_width(&label));
                self.draw_text("", x, self.y + height - 4.5, &clipped(&label, LABEL_BYTES_MAX));
            }
            self.svg += "</g>";
        }
    }

    /// Draws faults in as few rows as keep them and their labels apart.
    fn draw_faults(&mut self, belongs_to_lane: impl Fn(&InjectedFault) -> bool) {
        let has_all_labels = self.window.length_s() <= SHORT_RUN_SECONDS_MAX;
        let mut rows: Vec<(f64, Vec<Bar>)> = Vec::new();
        for fault in self.timeline.faults_in(self.window).filter(|fault| belongs_to_lane(fault)) {
            let x = self.x_at(fault.span.from_s);
            let label_end = if has_all_labels { x + label_width(&fault.name) } else { x };
            let free = rows.iter().position(|(end_x, _)| *end_x <= x);
            let index = free.unwrap_or(rows.len().min(ROWS_MAX - 1));
            if index == rows.len() {
                rows.push((x, Vec::new()));
            }
            let (end_x, bars) = &mut rows[index];
            *end_x = self.x_at(fault.span.to_s).max(label_end);
            let tooltip = format!("{}, {}", fault.name, fault.what);
            bars.push(Bar { class: "fault", span: fault.span, label: fault.name.clone(), tooltip });
        }
        for (_, bars) in rows {
            self.draw_row(bars, BAR_HEIGHT, has_all_labels);
            self.y += BAR_HEIGHT + 2.0;
        }
    }

    /// Draws the faults that name no particular node, if the window has any.
    fn draw_cluster_lane(&mut self) {
        if self.timeline.faults_in(self.window).any(|fault| fault.nodes.is_empty()) {
            self.begin_lane("Cluster");
            self.draw_faults(|fault| fault.nodes.is_empty());
            self.y += PADDING - 2.0;
        }
    }

    fn draw_node_lane(&mut self, node: u64, lane: &Lane) {
        self.begin_lane(&format!("Node {node}"));
        let top = self.y;
        self.draw_faults(|fault| fault.nodes.contains(&node));
        if self.timeline.has_leaders {
            self.draw_roles(lane);
        }
        self.y = self.y.max(top + BAR_HEIGHT) + PADDING;
    }

    /// Draws when the node ran, led partitions, was the controller, and was paused or down.
    fn draw_roles(&mut self, lane: &Lane) {
        let end_s = self.timeline.end_s;
        let bar = |class, span, label: &str, tooltip: &str| {
            let label = label.to_owned();
            let tooltip = tooltip.to_owned();
            Bar { class, span, label, tooltip }
        };
        let runs = lane.process.spans(end_s).filter(|(_, state)| *state == State::Up);
        self.draw_row(runs.map(|(span, _)| bar("none", span, "", "running")), BAR_HEIGHT, false);
        let leads = lane.leads.spans(end_s).filter(|(_, led)| *led > 0).map(|(span, led)| {
            let tooltip = format!("leads {}", counted(led as u64, "partition"));
            bar("follower", span, &format!("leads {led}"), &tooltip)
        });
        self.draw_row(leads, BAR_HEIGHT, false);
        self.y += BAR_HEIGHT;
        let controls = lane.is_controller.spans(end_s).filter(|(_, is_active)| *is_active);
        let controls = controls.map(|(span, _)| bar("stand-in", span, "", "the controller"));
        self.draw_row(controls, CONTROLLER_HEIGHT, false);
        self.y -= BAR_HEIGHT;
        let outages = lane.process.spans(end_s).filter_map(|(span, state)| match state {
            State::Up => None,
            State::Paused => Some(bar("paused", span, "paused", "paused")),
            State::Down => Some(bar("down", span, "down", "stopping or down")),
        });
        self.draw_row(outages, BAR_HEIGHT, false);
        self.y += BAR_HEIGHT + CONTROLLER_HEIGHT - 2.0;
    }

    /// Draws when the test was starved of CPU, if that happened in the window.
    fn draw_starvation_lane(&mut self) {
        let starved = &self.timeline.starved;
        if starved.iter().any(|span| span.overlaps(self.window)) {
            self.begin_lane("Machine");
            let bar = |span: &Span| Bar {
                class: "starved",
                span: *span,
                label: "starved".to_owned(),
                tooltip: "the run had to wait long for a CPU".to_owned(),
            };
            self.draw_row(starved.iter().map(bar), BAR_HEIGHT, false);
            self.y += BAR_HEIGHT + PADDING;
        }
    }

    /// Plots the rate and the latency of acknowledged writes.
    fn draw_curves(&mut self) {
        let step_s = (self.window.length_s() / POINTS_MAX).max(0.5);
        let length_s = self.window.to_s.min(self.timeline.end_s) - self.window.from_s;
        let step = |number: u32| {
            let from_s = self.window.from_s + f64::from(number) * step_s;
            let acks = self.timeline.acks_in(Span { from_s, to_s: from_s + step_s });
            (self.x_at(from_s + step_s / 2.0), acks)
        };
        let steps: Vec<(f64, &[Ack])> = (0..(length_s / step_s).ceil() as u32).map(step).collect();

        let rate = |acks: &[Ack]| acks.iter().map(|ack| ack.records).sum::<usize>() as f64 / step_s;
        let top = round_up(steps.iter().map(|(_, acks)| rate(acks)).fold(1.0, f64::max));
        self.begin_plot("Writes", &[(0.0, "0"), (1.0, &format!("{}/s", count(top as u64)))]);
        self.draw_text("", 16.0, self.y + 29.0, "acknowledged");
        let rates = steps.iter().map(|(x, acks)| (*x, Some(rate(acks) / top)));
        let line = self.draw_curve("leader", rates);
        if let Some(((first, _), (last, _))) = steps.first().zip(steps.last()) {
            let bottom = self.y + CURVE_HEIGHT;
            self.svg += &format!(
                "<path class=\"area leader\" d=\"{line}L{last:.1} {bottom}H{first:.1}Z\"/>"
            );
        }
        self.y += CURVE_HEIGHT + PADDING;

        self.begin_plot("Latency", &[(0.0, "1 ms"), (0.5, "100 ms"), (1.0, "10 s")]);
        for (percent, class, x) in [(99, "stand-in", 44.0), (50, "leader", 16.0)] {
            self.draw_text(&format!("key {class}"), x, self.y + 29.0, &format!("p{percent}"));
            let height =
                |acks| Some(percentile_ms(acks, percent)?.max(1.0).log10() / LATENCY_DECADES);
            self.draw_curve(class, steps.iter().map(|(x, acks)| (*x, height(acks))));
        }
        self.y += CURVE_HEIGHT + PADDING;
    }

    /// Begins a lane for curves, shaded during faults. The heights in `scale` are fractions of the
    /// plot's height.
    fn begin_plot(&mut self, title: &str, scale: &[(f64, &str)]) {
        self.begin_lane(title);
        let mut shaded_x = LEFT;
        for fault in self.timeline.faults_in(self.window) {
            let x = self.x_at(fault.span.from_s).max(shaded_x);
            let width = self.x_at(fault.span.to_s) - x;
            if width >= BAR_WIDTH_MIN {
                self.svg += &format!(
                    "<rect class=\"shade\" x=\"{x:.1}\" y=\"{}\" width=\"{width:.1}\" height=\"{CURVE_HEIGHT}\"/>",
                    self.y
                );
                shaded_x = x + width;
            }
        }
        for (height, label) in scale {
            let y = self.y + (1.0 - height) * CURVE_HEIGHT;
            self.svg += &format!("<path class=\"grid\" d=\"M{LEFT} {y}H{RIGHT}\"/>");
            self.draw_text("end", LEFT - 6.0, y + height * 9.0, label);
        }
    }

    /// Draws a line that has a gap wherever a height is missing, and returns its path.
    fn draw_curve(
        &mut self,
        class: &str,
        points: impl Iterator<Item = (f64, Option<f64>)>,
    ) -> String {
        let mut path = String::new();
        let mut is_joined = false;
        for (x, height) in points {
            if let Some(height) = height {
                let y = self.y + (1.0 - height.min(1.0)) * CURVE_HEIGHT;
                // A line of no length shows a lone point as a dot.
                let (command, dot) = if is_joined { ("L", "") } else { ("M", "h0") };
                path += &format!("{command}{x:.1} {y:.1}{dot}");
            }
            is_joined = height.is_some();
        }
        self.svg += &format!("<path class=\"curve {class}\" d=\"{path}\"/>");
        path
    }

    /// Marks the findings (anomalies that fail the run), and the time at which all injected faults
    /// were healed, across all lanes.
    fn draw_event_markers(&mut self, results: &CheckResults) {
        let window = self.window.from_s..=self.window.to_s;
        let bottom = self.y;
        if let Some(healed_s) = self.timeline.healed_s.filter(|second| window.contains(second)) {
            let x = self.x_at(healed_s);
            self.svg += &format!("<path class=\"moment\" d=\"M{x:.1} 0V{bottom}\"/>");
            self.draw_text("end", x - 4.0, bottom - PADDING - 3.0, "all faults healed");
        }
        for finding in results.findings.iter().filter(|finding| finding.anomaly.is_fault()) {
            let second = seconds(finding.time_ns);
            if window.contains(&second) {
                self.svg += &format!(
                    "<a class=\"lost\" href=\"#found-{name}\"><path class=\"moment\" d=\"M{x:.1} 0V{bottom}\"/>\
                     <circle cx=\"{x:.1}\" cy=\"6\" r=\"5\"/><title>{second:.1} s: {name}, {}</title></a>",
                    clipped(&finding.what, TOOLTIP_BYTES_MAX),
                    name = finding.anomaly.name(),
                    x = self.x_at(second),
                );
            }
        }
    }

    /// Labels the time axis in seconds since the start, and in UTC as the nodes' logs do. Returns
    /// the grid lines that go behind the lanes.
    fn draw_axis(&mut self) -> String {
        let bottom = self.y;
        self.svg += &format!("\n<path class=\"rule\" d=\"M0 {}H{WIDTH}\"/>", bottom + 0.5);
        let started_ms = self.timeline.setup.as_ref().map(|setup| setup.started_ms);
        self.draw_text("", 16.0, bottom + 16.0, "Since the start");
        if started_ms.is_some() {
            self.draw_text("", 16.0, bottom + 30.0, "UTC");
        }
        let least_s = self.window.length_s() / TICKS_MAX;
        let steps_s = [1.0, 2.0, 5.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0, 600.0];
        let step_s = steps_s.into_iter().find(|step| *step >= least_s).unwrap_or(round_up(least_s));
        let mut lines = String::new();
        for number in 0..=(self.window.length_s() / step_s) as u32 {
            let second = self.window.from_s + f64::from(number) * step_s;
            let x = self.x_at(second);
            lines += &format!("<path class=\"grid\" d=\"M{x:.1} 0V{bottom}\"/>");
            self.draw_text("middle", x, bottom + 16.0, &format!("{second:.0} s"));
            if let Some(started_ms) = started_ms {
                self.draw_text(
                    "middle",
                    x,
                    bottom + 30.0,
                    &time_of_day(started_ms as f64 / 1e3 + second),
                );
            }
        }
        self.y += if started_ms.is_some() { 40.0 } else { 26.0 };
        lines
    }
}

fn label_width(label: &str) -> f64 {
    label.len().min(LABEL_BYTES_MAX) as f64 * LETTER_WIDTH + 6.0
}

fn percentile_ms(acks: &[Ack], percent: usize) -> Option<f64> {
    let mut took_ms: Vec<f64> = acks.iter().map(|ack| ack.took_ms).collect();
    took_ms.sort_dyn_by(f64::total_cmp);
    took_ms.get((took_ms.len() * percent).div_ceil(100).checked_sub(1)?).copied()
}

/// Rounds up to one significant digit.
fn round_up(value: f64) -> f64 {
    let unit = 10f64.powf(value.log10().floor());
    (value / unit).ceil() * unit
}

fn time_of_day(unix_s: f64) -> String {
    let second = unix_s.rem_euclid(86_400.0) as u32;
    format!("{:02}:{:02}:{:02}", second / 3_600, second / 60 % 60, second % 60)
}
