//! Shrinks a failing script to a minimal one that still fails.

use std::time::Duration;

use super::script::{FAULT_FREE_PERIOD, Script};

/// The smallest cut in duration that is worth another simulation.
const MIN_DURATION_CUT: Duration = Duration::from_mins(5);

/// Shortens the script, then removes events in ever smaller chunks, as long as `fails` still holds. Runs at most
/// `lives` simulations.
pub(crate) fn shrink(script: Script, mut lives: u32, fails: impl Fn(&Script) -> bool) -> Script {
    let mut best = script;
    // First cut time off the end, which makes the later simulations cheaper. Up to the cut, the shorter script behaves
    // exactly like the original.
    let mut cut = best.calm_from / 2;
    while cut >= MIN_DURATION_CUT && lives > 0 {
        let mut less = best.clone();
        less.calm_from = less.calm_from.saturating_sub(cut);
        less.length = less.calm_from + FAULT_FREE_PERIOD;
        less.events.retain(|event| event.at < less.calm_from);
        lives -= 1;
        if fails(&less) {
            best = less;
        }
        cut /= 2;
    }
    let mut chunk = best.events.len().div_ceil(2).max(1);
    while lives > 0 {
        let mut at = 0;
        let mut is_smaller = false;
        while at < best.events.len() && lives > 0 {
            let mut less = best.clone();
            let end = (at + chunk).min(less.events.len());
            less.events.drain(at..end);
            lives -= 1;
            if fails(&less) {
                (best, is_smaller) = (less, true);
            } else {
                at += chunk;
            }
        }
        if chunk == 1 && !is_smaller {
            break;
        }
        chunk = (chunk / 2).max(1);
    }
    best
}
