//! The series of a metric that is read at scrape time.

use std::{collections::BTreeMap, fmt, time::Duration};

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};

use super::labels::SeriesLabels;
use quorate_domain::base::time::Time;

/// A value of a series.
pub trait Sample {
    /// The value in the metric's unit. Durations and Unix timestamps are in seconds.
    fn value(self) -> f64;
}

macro_rules! samples {
    ($($ty:ty: $convert:expr;)*) => {$(
        impl Sample for $ty {
            #[allow(clippy::cast_precision_loss, reason = "counts and milliseconds stay far below 2^53")]
            fn value(self) -> f64 {
                $convert(self)
            }
        }
    )*};
}

samples! {
    f64: f64::from;
    bool: f64::from;
    u64: |count| count as f64;
    usize: |count| count as f64;
    Duration: |span: Duration| span.as_secs_f64();
    Time: |at: Time| at.0 as f64 / 1000.0;
}

/// The series of one metric.
#[derive(Default)]
pub struct Series {
    values: BTreeMap<SeriesLabels, f64>,
    lazy: Vec<Box<dyn Iterator<Item = (SeriesLabels, f64)>>>,
}

impl fmt::Debug for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.values.fmt(f)
    }
}

impl Series {
    /// Sets a series' value.
    pub fn set(&mut self, labels: SeriesLabels, value: impl Sample) {
        self.values.insert(labels, value.value());
    }

    /// Adds to a series. Adding zero creates none.
    pub fn add(&mut self, labels: SeriesLabels, value: impl Sample) {
        let value = value.value();
        if value > 0.0 {
            *self.values.entry(labels).or_default() += value;
        }
    }

    /// Adds one to a series.
    pub fn increment(&mut self, labels: SeriesLabels) {
        self.add(labels, 1.0);
    }

    /// Adds series whose labels are built only during encoding. That saves memory in metrics with a dozen series for
    /// each cluster. Such a metric must have no declared zeros.
    pub fn add_lazily(&mut self, all: impl Iterator<Item = (SeriesLabels, impl Sample)> + 'static) {
        self.lazy.push(Box::new(all.map(|(labels, value)| (labels, value.value()))));
    }

    /// Every series with its value.
    pub fn into_samples(self) -> impl Iterator<Item = (SeriesLabels, f64)> {
        self.values.into_iter().chain(self.lazy.into_iter().flatten())
    }

    /// Prints the metric, unless it has no series.
    pub(super) fn encode<M: EncodeMetric>(
        self,
        to: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        metric: impl Fn(f64) -> M,
    ) -> fmt::Result {
        let mut series = self.into_samples().peekable();
        let Some((_, first)) = series.peek() else { return Ok(()) };
        let kind = metric(*first).metric_type();
        let mut family = to.encode_descriptor(name, help, None, kind)?;
        for (labels, value) in series {
            if labels.is_empty() {
                return metric(value).encode(family);
            }
            metric(value).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
