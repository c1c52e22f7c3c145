//! What a repair needs is tried although nobody asks.

use super::bed::{Bed, Setup, three};
use crate::domain::{base::time::Time, inventory::Mode};

async fn examined_at(bed: &Bed) -> Time {
    let last = bed.handle.read(|state| state.cell("c1").unwrap().sight.examination.last.clone());
    last.await.unwrap().expect("it is examined after the start").0
}

#[tokio::test(start_paused = true)]
async fn a_calm_cluster_is_examined_after_the_start_and_once_an_hour() {
    let bed = Bed::seen(three(), Setup::new(Mode::Auto)).await;
    let first = examined_at(&bed).await;
    for hours in [0, 1, 1, 2, 2] {
        bed.pass(1800).await;
        assert_eq!(examined_at(&bed).await.since(first).as_secs(), hours * 3600);
    }
}
