//! The standard `process_*` metrics, read from `/proc/self` at scrape time.
//!
//! A metric that cannot be read is omitted.

use std::{fmt, fs};

use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    metrics::{counter::ConstCounter, gauge::ConstGauge},
};
use rustix::process;

use super::series::Series;

/// The unit of times in `/proc` (`USER_HZ`), which does not depend on the kernel's own tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// The collector of the `process_*` metrics.
#[derive(Debug)]
pub(super) struct ProcessCollector {
    /// When this process started, in seconds since the epoch.
    started: Option<f64>,
}

impl ProcessCollector {
    pub(super) fn new() -> Self {
        Self { started: start_time_seconds() }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Total user and system CPU time spent in seconds";
        unlabelled(cpu_seconds()).encode(
            &mut to,
            "process_cpu_seconds",
            help,
            ConstCounter::new,
        )?;
        let mut gauge =
            |name, help, value| unlabelled(value).encode(&mut to, name, help, ConstGauge::new);
        gauge(
            "process_resident_memory_bytes",
            "Resident memory size in bytes",
            resident_memory_bytes(),
        )?;
        gauge("process_open_fds", "Number of open file descriptors", open_fds())?;
        gauge("process_max_fds", "Maximum number of open file descriptors", max_fds())?;
        let help = "Start time of the process since the Unix epoch in seconds";
        gauge("process_start_time_seconds", help, self.started)
    }
}

fn unlabelled(value: Option<f64>) -> Series {
    let mut series = Series::default();
    series.add_lazily(value.into_iter().map(|value| (Vec::new(), value)));
    series
}

/// Reads a numeric field of `/proc/self/stat`, numbered from 1. `field` must be at least 3: the second field is the
/// command name, which may contain spaces, so parsing starts after it.
fn proc_stat_field(field: usize) -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(field - 3)?.parse().ok()
}

fn cpu_seconds() -> Option<f64> {
    Some((proc_stat_field(14)? + proc_stat_field(15)?) / TICKS_PER_SECOND)
}

fn resident_memory_bytes() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(kib.trim().strip_suffix(" kB")?.parse::<f64>().ok()? * 1024.0)
}

#[expect(clippy::cast_precision_loss, reason = "counts of files are small")]
fn open_fds() -> Option<f64> {
    // Subtract the descriptor that lists the directory.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as f64)
}

#[expect(clippy::cast_precision_loss, reason = "limits are small or unlimited")]
fn max_fds() -> Option<f64> {
    process::getrlimit(process::Resource::Nofile).current.map(|max| max as f64)
}

fn start_time_seconds() -> Option<f64> {
    let stat_text = fs::read_to_string("/proc/stat").ok()?;
    let booted = stat_text.lines().find_map(|line| line.strip_prefix("btime "))?;
    Some(booted.trim().parse::<f64>().ok()? + proc_stat_field(22)? / TICKS_PER_SECOND)
}
