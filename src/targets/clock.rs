//! This machine's wall clock.

use quorate_domain::base::time::Time;

/// The current time.
pub(crate) fn now() -> Time {
    Time(jiff::Timestamp::now().as_millisecond())
}
