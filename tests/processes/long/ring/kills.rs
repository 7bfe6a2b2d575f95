//! Kills and restarts members at random points during moves. `ANNULUS_SEED` selects the members and times, and
//! `ANNULUS_KILLS` sets the number of kills. A failing run prints its seed.

use std::collections::BTreeSet;

use annulus_harness::{Load, Store, print_note};
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Kills in each change of the members.
const KILLS: usize = 3;

#[tokio::test]
async fn a_store_grows_and_shrinks_while_its_members_are_killed() {
    let number =
        |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("the variable is a number"));
    let seed = number("ANNULUS_SEED").unwrap_or_else(rand::random);
    let rounds = number("ANNULUS_KILLS").unwrap_or(2 * 2 * KILLS as u64).div_ceil(2 * KILLS as u64).min(6);
    print_note(format!("members killed at random: ANNULUS_SEED={seed}"));
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut store = Store::slow(3).await;
    let load = Load::on(store.addresses(&[0, 1, 2]));
    load.until_progress(100).await;
    let mut members: BTreeSet<usize> = (0..3).collect();
    for round in 0..rounds {
        let joining = [
            store.add_node(&format!("joiner-{round}-a"), "").await,
            store.add_node(&format!("joiner-{round}-b"), "").await,
        ];
        members.extend(joining);
        change(&mut store, &load, &members, &joining, &mut rng).await;
        let all: Vec<usize> = members.iter().copied().collect();
        let leaving: Vec<usize> = all.sample(&mut rng, 2).copied().collect();
        members.retain(|index| !leaving.contains(index));
        change(&mut store, &load, &members, &leaving, &mut rng).await;
        for index in leaving {
            store.end(index).await;
        }
    }
    let left: Vec<usize> = members.into_iter().collect();
    store.check_dataset(left[0]).await;
    let history = load.end_at(&store.addresses(&left)).await;
    let (acknowledged, unknown) = history.counts();
    print_note(format!("{rounds} rounds of kills: {acknowledged} puts acknowledged, {unknown} with unknown outcome"));
    assert_eq!(history.violations(), [], "ANNULUS_SEED={seed}");
}

/// Sets the member list and kills members while replicas move: a joining or leaving member, the map leader, and a
/// random member.
async fn change(store: &mut Store, load: &Load, members: &BTreeSet<usize>, moving: &[usize], rng: &mut impl Rng) {
    let wanted: Vec<usize> = members.iter().copied().collect();
    let epoch = store.put(&wanted).await;
    let candidates: Vec<usize> = members.iter().chain(moving).copied().collect::<BTreeSet<_>>().into_iter().collect();
    let all_moves = store.plan(epoch).await.moves_left;
    let mut moments: Vec<u64> = (0..KILLS).map(|_| rng.random_range(0..=all_moves)).collect();
    moments.sort_unstable_by(|one, other| other.cmp(one));
    for (number, left) in moments.into_iter().enumerate() {
        store.until_moves_left(epoch, left).await;
        let any = *candidates.choose(rng).expect("there are members");
        let victim = match number % 3 {
            0 => *moving.choose(rng).expect("a member joins or leaves"),
            1 => store.map_leader().await.unwrap_or(any),
            _ => any,
        };
        store.kill(victim);
        store.start(victim);
        load.until_progress(10).await;
    }
    store.until_settled(epoch).await;
    for index in &wanted {
        store.until_ready(*index).await;
    }
    store.until_balanced(&wanted).await;
    load.until_progress(50).await;
}
