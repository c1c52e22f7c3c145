//! `quorate backtest`: the incidents of a journal that edited responses would have decided otherwise.

use super::{args, counted, read, valid};
use crate::{
    cli::{
        Failed,
        out::{Out, clean},
        store,
    },
    trial::{Backtest, Otherwise},
};
use quorate_engine::chain;

pub(in crate::cli) fn backtest(args: &args::Backtest, out: &mut Out) -> Result<(), Failed> {
    let rules = valid(read(&args.paths)?)?;
    let (mut backtest, mut hole) = (Backtest::new(&rules), None);
    store::open(&args.store)?.entries(|entry| {
        let taken = entry.and_then(|entry| backtest.take(&entry).map_err(|error| chain(&error)));
        hole = hole.take().or(taken.err());
    });
    if let Some(hole) = hole {
        let store = args.store.display();
        return Err(Failed::No(format!("{hole}\n  see: quorate store check {store}")));
    }
    for Otherwise { at, incident, subject, then, now } in &backtest.otherwise {
        out.line(clean(&format!("{at}  {incident}  {} {subject}", subject.response)));
        out.line(clean(&format!("    then: {then}")));
        out.line(clean(&format!("    now:  {now}")));
    }
    out.line(format!(
        "{} of {} would have gone otherwise; {} asked again",
        backtest.otherwise.len(),
        counted(backtest.incidents, "incident"),
        counted(backtest.asked, "decision")
    ));
    for (count, what) in [
        (backtest.partial, "asked with only the subject's own node and host, of many"),
        (backtest.unrecorded, "not asked: made by a version that kept no readings"),
    ] {
        if count > 0 {
            out.line(format!("{} {what}", counted(count, "decision")));
        }
    }
    out.line(
        "judged are `when`, `confirm`, `grace.for` and `.samples`, the guards of pace, which rung is taken (not its `with`), and which \
         signal takes the earliest alert of each; nothing else, and no alert that opened no incident",
    );
    if backtest.otherwise.is_empty() { Ok(()) } else { Err(Failed::No(String::new())) }
}
