//! Which events a subscriber receives, and when it must resync.

use super::*;
use quorate_domain::base::attribution::Attribution;

const EVENT_TIME: Time = Time(1_000);

fn unpaused_record() -> Record {
    Record::Unpaused(Attribution { by: "ann".into(), reason: "done".into() })
}

/// Publishes `count` records, the last of which has sequence number `last_seq`.
fn publish_test_records(feed: &Feed, count: usize, last_seq: u64) {
    feed.publish_records(&"c1".into(), &vec![unpaused_record(); count], EVENT_TIME, last_seq);
}

async fn next_sequence_numbers(follower: &mut FeedSubscription) -> Vec<u64> {
    match follower.next().await {
        SubscriptionItem::Entries(entries) => entries.iter().filter_map(|told| told.seq).collect(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn new_subscriber_starts_with_resync() {
    let feed = Arc::new(Feed::default());
    publish_test_records(&feed, 2, 8);
    let mut follower = feed.subscribe(None);
    assert_eq!(follower.next().await, SubscriptionItem::Resync(8));
    publish_test_records(&feed, 3, 11);
    assert_eq!(next_sequence_numbers(&mut follower).await, [9, 10, 11]);
}

#[tokio::test]
async fn returning_subscriber_gets_missed_events_once() {
    let feed = Arc::new(Feed::default());
    publish_test_records(&feed, 2, 2);
    // The commits of two clusters complete out of order.
    publish_test_records(&feed, 1, 4);
    publish_test_records(&feed, 1, 3);
    publish_test_records(&feed, 1, 5);
    assert_eq!(next_sequence_numbers(&mut feed.subscribe(Some(4))).await, [3, 5]);
    assert_eq!(next_sequence_numbers(&mut feed.subscribe(Some(1))).await, [2, 4, 3, 5]);
    let mut at_the_end = feed.subscribe(Some(5));
    publish_test_records(&feed, 1, 6);
    assert_eq!(next_sequence_numbers(&mut at_the_end).await, [6]);
}

#[tokio::test]
async fn lagging_subscriber_must_resync() {
    let feed = Arc::new(Feed::default());
    publish_test_records(&feed, 1, 1);
    let mut slow = feed.subscribe(Some(1));
    publish_test_records(&feed, BUFFERED_EVENTS_MAX, 1 + BUFFERED_EVENTS_MAX as u64);
    assert_eq!(
        slow.next().await,
        SubscriptionItem::Entries(feed.lock_buffer().entries.iter().cloned().collect())
    );
    publish_test_records(&feed, BUFFERED_EVENTS_MAX + 1, 2 + 2 * BUFFERED_EVENTS_MAX as u64);
    assert_eq!(slow.next().await, SubscriptionItem::Resync(2 + 2 * BUFFERED_EVENTS_MAX as u64));
    for gone in [1, 7_777_777] {
        let again = feed.subscribe(Some(gone)).next().await;
        assert_eq!(again, SubscriptionItem::Resync(2 + 2 * BUFFERED_EVENTS_MAX as u64));
    }
    assert_eq!(feed.lock_buffer().entries.len(), BUFFERED_EVENTS_MAX, "what is kept is bounded");
}

#[tokio::test]
async fn closed_feed_ends_all_subscriptions() {
    let feed = Arc::new(Feed::default());
    publish_test_records(&feed, 1, 1);
    let mut waits = feed.subscribe(Some(1));
    let waiting = tokio::spawn(async move { waits.next().await });
    tokio::task::yield_now().await;
    feed.close();
    assert_eq!(waiting.await.unwrap(), SubscriptionItem::Ended);
    publish_test_records(&feed, 1, 2);
    assert_eq!(feed.subscribe(None).next().await, SubscriptionItem::Ended);
}
