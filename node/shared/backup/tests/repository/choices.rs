//! The choice of a point and of new versions, with wrong clocks and with several stores.

use annulus_backup::{Repository, Surprise, Target};

use crate::support::{Place, Store, restore};

const YEAR_MS: u64 = 365 * 86_400_000;

async fn surprises(repository: &Repository, store: Option<&str>, target: Target, now_ms: u64) -> Vec<Surprise> {
    let point = repository.resolve_in(store, &target).await.unwrap();
    repository.list().await.unwrap().surprises(&target, store.is_some(), &point, now_ms)
}

#[tokio::test]
async fn the_newest_state_is_restored_and_kept_whatever_the_clocks_showed() {
    for times in [[YEAR_MS, 3 * YEAR_MS, YEAR_MS + 9000], [YEAR_MS, YEAR_MS + 9000, 5000]] {
        let place = Place::folder(None);
        let (repository, mut store) = (place.open().await, Store::filled(2, 10, 10));
        for (number, time_ms) in times.into_iter().enumerate() {
            store.time_ms = time_ms;
            store.change(1, 10);
            store.back_up_in_chain(&repository, &format!("auto-{number}"), &format!("chain{number}"), 0).await;
            store.change(2, 10);
            store.mark(&repository, &format!("chain{number}"), 1).await;
        }
        assert!(matches!(surprises(&repository, None, Target::Latest, 0).await[..], [Surprise::LaterTime { .. }]));
        repository.expire_chains(None, "auto-", u64::MAX).await.unwrap();
        assert_eq!(restore(&repository, &Target::Latest).await.unwrap(), store.expected(), "{times:?}");
    }
}

#[tokio::test]
async fn a_backup_whose_clock_was_behind_is_a_surprise_at_its_time() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    for (name, time_ms) in [("right", 2 * YEAR_MS), ("behind", YEAR_MS)] {
        store.time_ms = time_ms;
        store.change(1, 10);
        store.back_up(&repository, name).await.unwrap();
    }
    let at = async |time_ms| surprises(&repository, None, Target::Time(time_ms + 20_000), 3 * YEAR_MS).await;
    assert!(matches!(at(YEAR_MS).await[..], [Surprise::LaterTime { .. }]));
    assert_eq!(at(2 * YEAR_MS).await, []);
}

#[tokio::test]
async fn an_incomplete_backup_is_a_surprise_only_if_it_would_be_chosen() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    store.time_ms = 1000;
    store.back_up(&repository, "first").await.unwrap();
    store.time_ms = 3000;
    repository.begin("second", store.moment(), None).await.unwrap();
    let skipped = Surprise::Incomplete { name: "second".into(), time_ms: 3000 };
    assert_eq!(surprises(&repository, None, Target::Latest, 9000).await, [skipped]);
    assert_eq!(surprises(&repository, None, Target::Time(2000), 9000).await, []);
    store.time_ms = 4000;
    store.back_up(&repository, "third").await.unwrap();
    assert_eq!(surprises(&repository, None, Target::Latest, 9000).await, []);
}

#[tokio::test]
async fn a_gap_a_future_time_and_a_second_store_are_surprises() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    store.back_up(&repository, "before").await.unwrap();
    store.time_ms += 600_000;
    store.back_up(&repository, "after").await.unwrap();
    let at = async |time_ms| surprises(&repository, None, Target::Time(time_ms), 700_000).await;
    assert_eq!(at(12_000).await, []);
    let gap = at(242_000).await.remove(0).to_string();
    assert!(gap.contains("lacks the writes of the 4m after") && gap.contains("next backup is at"), "{gap}");
    assert!(matches!(at(YEAR_MS).await[..], [Surprise::Future { .. }]));

    let mut other = Store::new(1);
    (other.id, other.time_ms) = ("second", 650_000);
    other.back_up(&repository, "empty").await.unwrap();
    let (listing, newest) = (repository.list().await.unwrap(), repository.resolve(&Target::Latest).await.unwrap());
    let check = async || repository.check_unambiguous(&listing, &Target::Latest, &newest).await;
    assert!(check().await.unwrap_err().to_string().contains("choose one with --store"));
    repository.record_restore(&newest, None, 1, 0).await.unwrap();
    assert!(check().await.is_err(), "the restore of a keyspace continues no store");
    repository.record_restore(&newest, Some("second"), 2, 0).await.unwrap();
    assert_eq!(check().await, Ok(()));
    assert_eq!(surprises(&repository, Some("st"), Target::Latest, 0).await, []);
    assert_eq!(repository.resolve_in(Some("st"), &Target::Latest).await.unwrap().backup.name, "after");
    for id in ["s", "x"] {
        assert!(
            repository.resolve_in(Some(id), &Target::Latest).await.unwrap_err().to_string().contains("second, store")
        );
    }
}

#[tokio::test]
async fn each_restore_starts_above_all_earlier_ones() {
    let place = Place::folder(None);
    let (repository, mut store) = (place.open().await, Store::filled(1, 10, 10));
    store.back_up(&repository, "backup").await.unwrap();
    let point = repository.resolve(&Target::Latest).await.unwrap();
    let mut last = point.highest_version;
    // The clock is right, stops, jumps ahead, and is set back. The last two restores can't write their records.
    let restores =
        [(9000, true), (9000, true), (YEAR_MS, true), (0, true), (2 * YEAR_MS, false), (2 * YEAR_MS + 1000, false)];
    for (now_ms, is_recorded) in restores {
        let floor = repository.version_floor(&point, now_ms).await.unwrap();
        assert!(floor >= last + if is_recorded { 1 << 32 } else { 1_000_000 }, "{now_ms}: {floor} after {last}");
        if is_recorded {
            repository.record_restore(&point, None, floor, now_ms).await.unwrap();
        }
        last = floor;
    }
    repository.record_restore(&point, None, u64::MAX, 0).await.unwrap();
    assert!(repository.version_floor(&point, u64::MAX).await.unwrap() < 1 << 52);
}
