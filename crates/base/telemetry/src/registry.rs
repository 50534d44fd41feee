//! The metrics of one scrape, encoded by `prometheus-client`.
//!
//! The format is Prometheus text 0.0.4 rather than OpenMetrics, which reserves the suffix `_total` for counters: several of
//! etcd's gauges end in it.

use crate::durations::BOUNDS;
use crate::{DurationCounts, Histogram};
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The media type of [`Registry::render`].
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// Buckets below this bound are merged into the first one that is shown.
const BUCKET_NANOS_MIN: u64 = 100_000;

/// The library appends this to the name of a counter.
const COUNTER_SUFFIX: &str = "_total";

/// The metric families of one scrape, by their full names. A family appears once, however many collectors add series to it.
#[derive(Debug, Default)]
pub struct Registry {
    families: BTreeMap<&'static str, Metric>,
}

/// A source of metrics that the code serving a scrape cannot name.
pub trait Collector: Send + Sync {
    /// Adds the current values to `metrics`.
    fn collect(self: Arc<Self>, metrics: &mut Registry) -> Collecting<'_>;
}

/// The future of [`Collector::collect`].
pub type Collecting<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The series of one metric, whose values are of type `T`. Setting the same labels again replaces the value.
#[derive(Debug)]
pub struct Family<'a, T> {
    series: &'a mut BTreeMap<Labels, Sample>,
    values: PhantomData<T>,
}

/// The value of a gauge. Whole numbers are written without a fraction.
#[derive(Clone, Copy, Debug)]
pub enum Number {
    /// Exact over the whole range.
    Whole(u64),
    /// Fractional, negative or not finite.
    Real(f64),
}

/// Names and values. The encoder escapes the values.
type Labels = Vec<(&'static str, String)>;

#[derive(Clone, Debug)]
struct Metric {
    kind: MetricType,
    help: &'static str,
    series: BTreeMap<Labels, Sample>,
}

#[derive(Clone, Debug)]
enum Sample {
    Counter(u64),
    Seconds(f64),
    Gauge(Number),
    /// `buckets` has the finite upper bounds in seconds, each with its own count, not the cumulative one.
    Histogram {
        sum: f64,
        count: u64,
        buckets: Vec<(f64, u64)>,
    },
}

impl Registry {
    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Into<Number>) {
        self.gauges(name, help).set(&[], value);
    }

    /// Adds a counter without labels. Its name ends in `_total`.
    pub fn counter(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.counters(name, help).set(&[], value);
    }

    /// Adds a counter of seconds without labels. Its name ends in `_seconds_total`.
    pub fn seconds_counter(&mut self, name: &'static str, help: &'static str, time: Duration) {
        self.counters(name, help).series.insert(Labels::new(), Sample::Seconds(time.as_secs_f64()));
    }

    /// Adds a histogram of durations in seconds, without labels.
    pub fn histogram(&mut self, name: &'static str, help: &'static str, times: &Histogram) {
        self.histograms(name, help).set(&[], times);
    }

    /// A family of gauges with labels.
    pub fn gauges(&mut self, name: &'static str, help: &'static str) -> Family<'_, Number> {
        self.family(name, help, MetricType::Gauge)
    }

    /// A family of counters with labels. Its name ends in `_total`.
    pub fn counters(&mut self, name: &'static str, help: &'static str) -> Family<'_, u64> {
        debug_assert!(name.ends_with(COUNTER_SUFFIX), "the counter {name} must end in {COUNTER_SUFFIX}");
        self.family(name, help, MetricType::Counter)
    }

    /// A family of histograms with labels.
    pub fn histograms(&mut self, name: &'static str, help: &'static str) -> Family<'_, Histogram> {
        self.family(name, help, MetricType::Histogram)
    }

    /// A family of histograms with the buckets of [`crate::Durations`].
    pub fn durations(&mut self, name: &'static str, help: &'static str) -> Family<'_, DurationCounts> {
        self.family(name, help, MetricType::Histogram)
    }

    /// The page, sorted by name and labels.
    #[must_use]
    pub fn render(self) -> String {
        let mut registry = prometheus_client::registry::Registry::default();
        registry.register_collector(Box::new(self));
        let mut page = String::new();
        prometheus_text::encode(&mut page, &registry).expect("writing to a String cannot fail");
        page
    }

    fn family<T>(&mut self, name: &'static str, help: &'static str, kind: MetricType) -> Family<'_, T> {
        let metric = self.families.entry(name).or_insert(Metric { kind, help, series: BTreeMap::new() });
        debug_assert_eq!(metric.kind.as_str(), kind.as_str(), "{name} has one type");
        Family { series: &mut metric.series, values: PhantomData }
    }
}

impl Family<'_, Number> {
    /// Sets one series. Label values may be any text.
    pub fn set(&mut self, labels: &[(&'static str, &str)], value: impl Into<Number>) {
        self.series.insert(owned(labels), Sample::Gauge(value.into()));
    }
}

impl Family<'_, u64> {
    /// Sets one series. Label values may be any text.
    pub fn set(&mut self, labels: &[(&'static str, &str)], value: u64) {
        self.series.insert(owned(labels), Sample::Counter(value));
    }
}

impl Family<'_, Histogram> {
    /// Sets one series. Label values may be any text.
    pub fn set(&mut self, labels: &[(&'static str, &str)], times: &Histogram) {
        let (mut buckets, mut count) = (Vec::new(), 0);
        for (nanos, cumulative) in times.cumulative().filter(|(nanos, _)| *nanos >= BUCKET_NANOS_MIN) {
            buckets.push((nanos as f64 / 1e9, cumulative - count));
            count = cumulative;
        }
        // The last bucket also holds all longer times: it is `+Inf`, which the library adds.
        buckets.pop();
        self.series.insert(owned(labels), Sample::Histogram { sum: times.seconds(), count, buckets });
    }
}

impl Family<'_, DurationCounts> {
    /// Sets one series. Label values may be any text.
    pub fn set(&mut self, labels: &[(&'static str, &str)], times: &DurationCounts) {
        let buckets = BOUNDS.iter().map(|nanos| *nanos as f64 / 1e9).zip(times.buckets).collect();
        let sample = Sample::Histogram { sum: times.nanos as f64 / 1e9, count: times.count(), buckets };
        self.series.insert(owned(labels), sample);
    }
}

fn owned(labels: &[(&'static str, &str)]) -> Labels {
    labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
}

impl prometheus_client::collector::Collector for Registry {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (name, metric) in &self.families {
            let name = match metric.kind {
                MetricType::Counter => name.strip_suffix(COUNTER_SUFFIX).unwrap_or(name),
                _ => name,
            };
            let mut family = encoder.encode_descriptor(name, metric.help, None, metric.kind)?;
            for (labels, sample) in &metric.series {
                sample.encode(family.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}

impl Sample {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        match self {
            Sample::Counter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Sample::Seconds(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Sample::Gauge(Number::Whole(value)) => encoder.encode_gauge(value),
            Sample::Gauge(Number::Real(value)) => encoder.encode_gauge(value),
            Sample::Histogram { sum, count, buckets } => {
                encoder.encode_histogram::<NoLabelSet>(*sum, *count, buckets, None)
            }
        }
    }
}

impl From<u64> for Number {
    fn from(value: u64) -> Number {
        Number::Whole(value)
    }
}

impl From<u32> for Number {
    fn from(value: u32) -> Number {
        Number::Whole(value.into())
    }
}

impl From<usize> for Number {
    fn from(value: usize) -> Number {
        Number::Whole(value as u64)
    }
}

impl From<bool> for Number {
    fn from(value: bool) -> Number {
        Number::Whole(value.into())
    }
}

impl From<f64> for Number {
    fn from(value: f64) -> Number {
        if value as u64 as f64 == value { Number::Whole(value as u64) } else { Number::Real(value) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(collect: impl FnOnce(&mut Registry)) -> String {
        let mut metrics = Registry::default();
        collect(&mut metrics);
        metrics.render()
    }

    #[test]
    fn counters_and_gauges_keep_their_full_names() {
        let page = page(|metrics| {
            metrics.counter("a_total", "A.", u64::MAX);
            metrics.gauge("b_total", "B.", 2.0);
            metrics.gauge("c", "C.", 0.5);
            metrics.gauges("d", "D.");
        });
        let expected = "# HELP a_total A.\n# TYPE a_total counter\na_total 18446744073709551615\n\
            # HELP b_total B.\n# TYPE b_total gauge\nb_total 2\n\
            # HELP c C.\n# TYPE c gauge\nc 0.5\n\
            # HELP d D.\n# TYPE d gauge\n";
        assert_eq!(page, expected);
    }

    #[test]
    fn no_family_or_series_appears_twice() {
        let page = page(|metrics| {
            for (label, value) in [("y", 1), ("x", 2), ("y", 3)] {
                metrics.counters("a_total", "A.").set(&[("l", label)], value);
            }
        });
        assert_eq!(page, "# HELP a_total A.\n# TYPE a_total counter\na_total{l=\"x\"} 2\na_total{l=\"y\"} 3\n");
    }

    #[test]
    fn a_label_value_cannot_end_its_label_or_line() {
        let page = page(|metrics| metrics.gauges("a", "A.").set(&[("l", "\"} 1\nb\\"), ("m", "ü")], true));
        assert_eq!(page.lines().last(), Some(r#"a{l="\"} 1\nb\\",m="ü"} 1"#));
    }

    #[test]
    fn durations_have_round_bounds_and_an_exact_sum() {
        let times = crate::Durations::default();
        [1, 250, 9_000].into_iter().for_each(|ms| times.add(Duration::from_millis(ms)));
        let page = page(|metrics| {
            metrics.durations("t", "Times.").set(&[("a", "b")], &times.counts());
            metrics.seconds_counter("u_seconds_total", "U.", Duration::from_millis(1_500));
        });
        for (bound, count) in [("1e-05", 0), ("0.001", 1), ("0.25", 2), ("2.5", 2), ("+Inf", 3)] {
            assert!(page.contains(&format!("\nt_bucket{{a=\"b\",le=\"{bound}\"}} {count}\n")), "{page}");
        }
        assert!(page.contains("\nt_sum{a=\"b\"} 9.251\n") && page.ends_with("\nu_seconds_total 1.5\n"), "{page}");
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let times = Histogram::default();
        [0, 1, 3, 100_000].into_iter().for_each(|ms| times.add(Duration::from_millis(ms)));
        let page = page(|metrics| metrics.histograms("t", "Times.").set(&[("a", "b")], &times));
        for (bound, count) in [("0.000131072", 1), ("0.001048576", 2), ("34.359738368", 3), ("+Inf", 4)] {
            assert!(page.contains(&format!("\nt_bucket{{a=\"b\",le=\"{bound}\"}} {count}\n")), "{page}");
        }
        assert_eq!(page.matches("t_bucket").count(), 20);
        assert!(page.ends_with("\nt_count{a=\"b\"} 4\n"), "{page}");
    }
}
