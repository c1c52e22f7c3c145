//! A way out for log lines that nobody waits for longer than a moment.
//!
//! A pipe that is not read, or a file on a disk that hangs, would else stop every thread that logs. While the log takes
//! its lines each is waited for, so that a kill loses none.

use std::{
    io::{self, Write},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::{Duration, Instant},
};

/// How long a line is waited for; those behind one that is late are not.
const PATIENCE: Duration = Duration::from_secs(1);
/// After a line that took so long, none is waited for ten times as long: a slow log takes a tenth of the time.
const SLOW: Duration = Duration::from_millis(200);
/// Lines that may wait: about a megabyte, and more than a repair logs.
const WAITING_MAX: usize = 4096;

/// Takes one whole line with each write.
#[derive(Debug)]
pub(super) struct Outlet {
    lines: Sender<Vec<u8>>,
    written: Receiver<()>,
    waiting: usize,
    dropped: u64,
    patient_from: Instant,
    /// The line that tells of so many that were dropped.
    gap: fn(u64) -> String,
}

impl Outlet {
    pub(super) fn new(mut to: impl Write + Send + 'static, gap: fn(u64) -> String) -> Self {
        let ((lines, queue), (done, written)) = (channel::<Vec<u8>>(), channel());
        thread::spawn(move || {
            for line in queue {
                to.write_all(&line).ok(); // there is nowhere to say so
                done.send(()).ok();
            }
        });
        Self { lines, written, waiting: 0, dropped: 0, patient_from: Instant::now(), gap }
    }
}

impl Write for Outlet {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.waiting -= self.written.try_iter().count();
        if self.waiting >= WAITING_MAX {
            self.dropped += 1;
            return Ok(line.len());
        }
        let gap = Some(std::mem::take(&mut self.dropped)).filter(|count| *count > 0).map(self.gap);
        let lines = [gap.unwrap_or_default().as_bytes(), line].concat();
        self.lines.send(lines).map_err(io::Error::other)?;
        let sent = Instant::now();
        if self.waiting > 0
            || sent < self.patient_from
            || self.written.recv_timeout(PATIENCE).is_err()
        {
            self.waiting += 1;
        } else if sent.elapsed() >= SLOW {
            self.patient_from = sent + sent.elapsed() * 10;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn after_a_slow_line_the_next_is_not_waited_for() {
        struct Slow;
        impl Write for Slow {
            fn write(&mut self, line: &[u8]) -> io::Result<usize> {
                thread::sleep(SLOW * 3);
                Ok(line.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut log = Outlet::new(Slow, |_| String::new());
        log.write_all(b"one\n").unwrap();
        log.write_all(b"two\n").unwrap();
        assert!(log.waiting > 0);
    }

    /// Rows: E9.
    #[test]
    fn a_log_that_nobody_reads_stops_nobody_and_says_what_it_lacks() {
        let (from, to) = io::pipe().unwrap();
        let mut log = Outlet::new(to, |count| format!("{count} dropped\n"));
        log.write_all(("x".repeat(2 << 20) + "\n").as_bytes()).unwrap();
        for _ in 0..WAITING_MAX + 2 {
            log.write_all(b"more\n").unwrap();
        }
        let mut lines = BufReader::new(from).lines().map(Result::unwrap);
        assert_eq!(lines.nth(WAITING_MAX - 1).unwrap(), "more");
        log.write_all(b"last\n").unwrap();
        drop(log);
        assert_eq!(lines.collect::<Vec<_>>(), ["3 dropped", "last"]);
    }
}
