//! Routing, retries and error handling of key operations, tested against scripted nodes.

use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::fake::{CLUSTER, Fake, Turn, answer, leaderless_ring, ring, versioned};
use annulus_client::{Client, Condition, Consistency, DeleteOptions, Error, GetOptions, PutOptions, Scan, Version};

fn client(endpoints: &[&Fake]) -> Client {
    let endpoints = endpoints.iter().map(|fake| fake.address.clone());
    Client::builder(endpoints).deadline(Duration::from_secs(5)).build().unwrap()
}

fn named() -> PutOptions {
    PutOptions { idempotency_key: Some("name-1".into()), ..PutOptions::default() }
}

fn guarded() -> PutOptions {
    PutOptions { condition: Condition::Version(Version(4)), ..PutOptions::default() }
}

/// Runs a put against this script. Returns the result and the number of requests.
async fn put(options: PutOptions, script: Vec<Turn>) -> (Result<u64, &'static str>, usize) {
    let fake = Fake::start(script).await;
    let written = client(&[&fake]).put_with("k", "v", &options).await;
    (written.map(|written| written.version.0).map_err(|error| error.kind()), fake.seen().len())
}

#[tokio::test]
async fn put_returns_the_version_and_whether_the_key_is_new() {
    let fake = Fake::start([versioned(201, 7), versioned(204, 8)]).await;
    let client = client(&[&fake]);
    let options = PutOptions { ttl: Some(Duration::from_secs(30)), condition: Condition::Absent, ..named() };
    let written = client.put_with(b"a b", "v", &options).await.unwrap();
    assert_eq!((written.version, written.created), (Version(7), true));
    assert!(!client.put("k", "v").await.unwrap().created);
    let seen = &fake.seen()[0];
    assert_eq!((seen.method.as_str(), seen.path.as_str(), &seen.body[..]), ("PUT", "/v1/kv/a%20b?ttl=30s", &b"v"[..]));
    let header = |name: &str| seen.headers.iter().find(|(header, _)| header == name).map(|(_, value)| value.as_str());
    assert_eq!((header("if-none-match"), header("idempotency-key")), (Some("*"), Some("name-1")));
    assert_eq!(fake.ring_requests(), 1);
}

#[tokio::test]
async fn plain_put_with_an_unknown_outcome_is_not_retried() {
    for lost in [Turn::Break, answer(504), answer(500), answer(502)] {
        let script = vec![lost, versioned(201, 9)];
        assert_eq!(put(PutOptions::default(), script).await, (Err("outcome-unknown"), 1));
    }
    // The same applies to `Absent`, because another client may delete the key between the attempts.
    let options = PutOptions { condition: Condition::Absent, ..PutOptions::default() };
    assert_eq!(put(options, vec![Turn::Break, versioned(201, 9)]).await, (Err("outcome-unknown"), 1));
}

#[tokio::test]
async fn a_read_leaves_an_unready_member_and_a_plain_put_waits_for_it() {
    let (sick, other) = (Fake::start([Turn::Hang, Turn::Hang]).await, Fake::start([versioned(200, 7)]).await);
    for fake in [&sick, &other] {
        fake.set_ring(ring(CLUSTER, 1, &[&sick.address, &other.address], 0));
    }
    let client = Client::builder([&sick.address]).deadline(Duration::from_secs(240)).build().unwrap();
    let reading = async {
        while sick.seen().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        sick.set_readiness(503);
        client.get("k").await.unwrap()
    };
    tokio::select! {
        biased;
        written = client.put("k", "v") => panic!("the put has ended: {written:?}"),
        read = timeout(Duration::from_secs(30), reading) => assert_eq!(read.unwrap().unwrap().version, Version(7)),
    }
}

#[tokio::test]
async fn hanging_put_times_out_with_an_unknown_outcome() {
    let options = PutOptions { deadline: Some(Duration::from_millis(50)), ..PutOptions::default() };
    assert_eq!(put(options, vec![Turn::Hang]).await, (Err("outcome-unknown"), 1));
}

#[tokio::test]
async fn put_with_an_idempotency_key_is_retried() {
    assert_eq!(put(named(), vec![Turn::Break, answer(504), versioned(201, 9)]).await, (Ok(9), 3));
    // The store remembers the idempotency key, so its rejection also covers the first attempt.
    assert_eq!(put(named(), vec![Turn::Break, versioned(412, 5)]).await, (Err("condition-failed"), 2));
    assert_eq!(put(named(), vec![Turn::Break, answer(409)]).await, (Err("conflict"), 2));
    // These rejections happen before the idempotency key is looked up.
    assert_eq!(put(named(), vec![Turn::Break, answer(413)]).await, (Err("outcome-unknown"), 2));
    assert_eq!(put(named(), vec![Turn::Break, answer(507)]).await, (Err("outcome-unknown"), 2));
}

#[tokio::test]
async fn the_age_of_a_write_includes_the_time_before_the_call() {
    let age = Some(Duration::from_secs(90));
    let fake = Fake::start([Turn::Break, versioned(201, 9), answer(204), versioned(201, 10)]).await;
    let client = client(&[&fake]);
    let aged = PutOptions { idempotency_age: age, ..named() };
    client.put_with("k", "v", &aged).await.unwrap();
    let named = Some("name-2".to_owned());
    let delete = DeleteOptions { idempotency_key: named, idempotency_age: age, ..DeleteOptions::default() };
    client.delete_with("k", &delete).await.unwrap();
    client.put_with("k", "v", &PutOptions { idempotency_age: Some(Duration::ZERO), ..aged }).await.unwrap();
    let seen = fake.seen();
    let ages: Vec<Option<u64>> = seen
        .iter()
        .map(|request| {
            let (_, age) = request.headers.iter().find(|(name, _)| name == "idempotency-age")?;
            age.strip_suffix("ms")?.parse().ok()
        })
        .collect();
    assert_eq!((ages[0], ages[2], ages[3]), (Some(90_000), Some(90_000), None));
    assert!(ages[1] > Some(90_000), "{ages:?}");
    let unnamed = PutOptions { idempotency_age: age, ..PutOptions::default() };
    assert_eq!(client.put_with("k", "v", &unnamed).await.unwrap_err().kind(), "invalid-option");
}

#[tokio::test]
async fn failed_version_condition_after_a_retry_is_an_unknown_outcome() {
    assert_eq!(put(guarded(), vec![Turn::Break, versioned(204, 9)]).await, (Ok(9), 2));
    assert_eq!(put(guarded(), vec![Turn::Break, versioned(412, 9)]).await, (Err("outcome-unknown"), 2));
    assert_eq!(put(guarded(), vec![versioned(412, 9)]).await, (Err("condition-failed"), 1));
}

#[tokio::test]
async fn any_put_is_retried_if_nothing_was_changed() {
    for options in [PutOptions::default(), named(), guarded()] {
        assert_eq!(put(options, vec![answer(503), answer(429), versioned(201, 9)]).await, (Ok(9), 3));
    }
}

#[tokio::test]
async fn a_refusal_after_an_unknown_attempt_does_not_hide_it() {
    let error = async |options: PutOptions, script: Vec<Turn>| {
        let fake = Fake::start(script).await;
        let client = Client::builder([&fake.address]).max_attempts(4).build().unwrap();
        client.put_with("k", "v", &options).await.unwrap_err().kind()
    };
    let script = || [vec![Turn::Break], vec![answer(503); 3]].concat();
    assert_eq!(error(named(), script()).await, "outcome-unknown");
    assert_eq!(error(guarded(), script()).await, "outcome-unknown");
    assert_eq!(error(named(), vec![answer(503); 4]).await, "unavailable");
    assert_eq!(error(named(), vec![answer(429); 4]).await, "overloaded");
}

#[tokio::test]
async fn permanent_errors_are_not_retried() {
    for (status, kind) in [
        (400, "refused"),
        (403, "refused"),
        (409, "conflict"),
        (412, "condition-failed"),
        (413, "refused"),
        (422, "refused"),
        (423, "refused"),
        (507, "overloaded"),
        (302, "outcome-unknown"),
    ] {
        assert_eq!(put(PutOptions::default(), vec![answer(status)]).await, (Err(kind), 1), "{status}");
    }
}

#[tokio::test]
async fn retry_after_beyond_the_deadline_fails_immediately() {
    let later = Turn::Answer(503, vec![("retry-after", "3600".into())], "");
    assert_eq!(put(PutOptions::default(), vec![later, versioned(201, 9)]).await, (Err("unavailable"), 1));
}

#[tokio::test]
async fn get_is_retried_after_any_temporary_failure() {
    let absent = || Turn::Answer(404, vec![], r#"{"type":"https://annulus.dev/problems/not-found"}"#);
    for lost in [Turn::Break, answer(504), answer(500), answer(503), answer(429)] {
        let fake = Fake::start([lost, Turn::Answer(200, vec![("etag", "\"3\"".into())], "value"), absent()]).await;
        let client = client(&[&fake]);
        let item = client.get("k").await.unwrap().unwrap();
        assert_eq!((item.version, &item.value[..]), (Version(3), &b"value"[..]));
        assert_eq!(client.get("k").await.unwrap(), None);
    }
}

#[tokio::test]
async fn get_fails_over_when_a_member_hangs() {
    let (one, two) = (Fake::start([Turn::Hang]).await, Fake::start([versioned(200, 3)]).await);
    one.set_ring(ring(CLUSTER, 1, &[&one.address, &two.address], 0));
    two.set_ring(ring(CLUSTER, 1, &[&one.address, &two.address], 0));
    let options = GetOptions { deadline: Some(Duration::from_secs(1)), consistency: Some(Consistency::Quorum) };
    let item = client(&[&one, &two]).get_with("k", &options).await.unwrap().unwrap();
    assert_eq!(item.version, Version(3));
    assert_eq!(two.seen()[0].path, "/v1/kv/k?consistency=quorum");
}

#[tokio::test]
async fn a_404_from_another_server_is_not_a_missing_key() {
    let fake = Fake::start([Turn::Answer(404, vec![], "<h1>Not found</h1>")]).await;
    assert_eq!(client(&[&fake]).get("k").await.unwrap_err().kind(), "unexpected-answer");
}

/// A member's default timeout is 5 s. If the client gave up earlier, it could report only a timeout instead of the
/// cause.
#[tokio::test]
async fn member_timeout_is_shorter_than_the_attempt() {
    let value = || Turn::Answer(200, vec![("etag", "\"3\"".into())], "value");
    let fake = Fake::start([value(), versioned(201, 4), versioned(201, 5)]).await;
    let client = client(&[&fake]);
    client.get("k").await.unwrap();
    client.put_with("k", "v", &named()).await.unwrap();
    client.put("k", "v").await.unwrap();
    let timeouts: Vec<_> = fake.seen().into_iter().map(|seen| seen.timeout.unwrap()).collect();
    assert_eq!(timeouts.len(), 3);
    let ms = |at: usize| timeouts[at].strip_suffix("ms").unwrap().parse::<u64>().unwrap();
    assert!(ms(0) <= 1000 && ms(1) <= 1000 && (4000..=4500).contains(&ms(2)), "{timeouts:?}");
}

#[tokio::test]
async fn a_call_without_a_leader_names_the_members_that_do_not_respond() {
    let fake = Fake::start(vec![answer(503); 1000]).await;
    fake.set_ring(leaderless_ring(&[&fake.address, "127.0.0.1:1", "127.0.0.1:2"]));
    let client = Client::builder([fake.address.clone()]).deadline(Duration::from_secs(2)).build().unwrap();
    let silent = "no response from node-2 (127.0.0.1:1), node-3 (127.0.0.1:2)";
    let key = format!("partition 0 has no leader: only 1 of its 3 members responds, and it needs 2; {silent}");
    let scan = format!("1 of 1 partitions have no leader; {silent}");
    let all_keys = Scan::default();
    let (get, put, page, lock) =
        tokio::join!(client.get("k"), client.put("k", "v"), client.scan(&all_keys), client.lock("l").acquire());
    for (error, text) in
        [(get.unwrap_err(), &key), (put.unwrap_err(), &key), (page.unwrap_err(), &scan), (lock.unwrap_err(), &key)]
    {
        assert_eq!(error.kind(), "unavailable");
        assert!(error.has_no_leader() && error.to_string().ends_with(text), "{error}");
    }
}

#[tokio::test]
async fn delete_returns_whether_the_key_existed() {
    let fake = Fake::start([answer(204), answer(404), Turn::Break, Turn::Break, answer(404)]).await;
    let client = client(&[&fake]);
    assert!(client.delete("k").await.unwrap());
    assert!(!client.delete("k").await.unwrap());
    assert!(matches!(client.delete("k").await, Err(Error::OutcomeUnknown { .. })));
    // Either the first attempt or another client may have deleted the key.
    let guarded = DeleteOptions { condition: Condition::Version(Version(1)), ..DeleteOptions::default() };
    assert!(matches!(client.delete_with("k", &guarded).await, Err(Error::OutcomeUnknown { .. })));
}

#[tokio::test]
async fn requests_go_straight_to_the_leader_and_follow_it_when_it_changes() {
    let (one, two) = (Fake::start([answer(503)]).await, Fake::start([versioned(201, 1), versioned(201, 2)]).await);
    let addresses = [one.address.as_str(), two.address.as_str()];
    one.set_ring(ring(CLUSTER, 1, &addresses, 0));
    let client = client(&[&one]);
    assert_eq!(client.ring().await.unwrap().epoch, 1);
    for fake in [&one, &two] {
        fake.set_ring(ring(CLUSTER, 2, &addresses, 1));
    }
    // The old leader rejects the request. The client finds the new leader in the ring and retries without a delay.
    assert_eq!(client.put("k", "v").await.unwrap().version, Version(1));
    assert_eq!(client.put("k", "v").await.unwrap().version, Version(2));
    assert_eq!((one.seen().len(), two.seen().len()), (1, 2));
}

#[tokio::test]
async fn client_follows_the_leader_hint_in_a_response() {
    let with_hint =
        Turn::Answer(201, vec![("etag", "\"1\"".into()), ("annulus-leader", "0000000000000002".into())], "");
    let one = Fake::start([with_hint, versioned(201, 4)]).await;
    let two = Fake::start([versioned(201, 2), Turn::Break, versioned(201, 5)]).await;
    let addresses = [one.address.as_str(), two.address.as_str()];
    for fake in [&one, &two] {
        fake.set_ring(ring(CLUSTER, 1, &addresses, 0));
    }
    let client = client(&[&one]);
    for version in [1, 2] {
        assert_eq!(client.put_with("k", "v", &named()).await.unwrap().version, Version(version));
    }
    assert_eq!((one.seen().len(), two.seen().len(), one.ring_requests()), (1, 1, 1));
    // A refreshed ring overrides an earlier hint.
    assert_eq!(client.put_with("k", "v", &named()).await.unwrap().version, Version(4));
    assert_eq!((one.seen().len(), two.seen().len()), (2, 2));
}

#[tokio::test]
async fn leader_hint_for_an_unknown_member_is_ignored() {
    let with_hint =
        Turn::Answer(201, vec![("etag", "\"1\"".into()), ("annulus-leader", "0000000000000009".into())], "");
    let fake = Fake::start([with_hint, versioned(201, 2)]).await;
    let client = client(&[&fake]);
    for version in [1, 2] {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
}

/// A response to a put from a node with this epoch.
fn at_epoch(version: u64, epoch: u64) -> Turn {
    Turn::Answer(201, vec![("etag", format!("\"{version}\"")), ("annulus-epoch", epoch.to_string())], "")
}

/// Waits until the client uses this epoch. Fetches of the ring are rate limited, so one call may not be enough.
async fn wait_for_epoch(client: &Client, epoch: u64) {
    let updated = async { while client.ring().await.unwrap().epoch < epoch {} };
    timeout(Duration::from_secs(5), updated).await.unwrap();
}

#[tokio::test]
async fn newer_epoch_triggers_one_fetch_from_the_reporting_member() {
    let leader = Fake::start([at_epoch(1, 1), at_epoch(2, 2)]).await;
    let (next, behind) = (Fake::start((3..8).map(|version| at_epoch(version, 2))).await, Fake::start([]).await);
    let addresses = [leader.address.as_str(), next.address.as_str(), behind.address.as_str()];
    for fake in [&leader, &next, &behind] {
        fake.set_ring(ring(CLUSTER, 1, &addresses, 0));
    }
    let client = client(&[&leader]);
    client.put("k", "v").await.unwrap();
    assert_eq!(leader.ring_requests(), 1);
    // The partition moves. One member still has the old ring, so fetching from it would not help.
    for fake in [&leader, &next] {
        fake.set_ring(ring(CLUSTER, 2, &addresses, 1));
    }
    client.put("k", "v").await.unwrap();
    wait_for_epoch(&client, 2).await;
    for version in 3..8 {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
    assert_eq!((leader.seen().len(), next.seen().len(), behind.seen().len()), (2, 5, 0));
    assert_eq!((leader.ring_requests(), next.ring_requests(), behind.ring_requests()), (2, 0, 0));
}

#[tokio::test]
async fn many_calls_that_learn_of_a_newer_epoch_fetch_the_ring_once() {
    let fake = Fake::start(std::iter::repeat_n(at_epoch(1, 2), 200)).await;
    let client = client(&[&fake]);
    client.ring().await.unwrap();
    fake.set_ring(ring(CLUSTER, 2, &[&fake.address], 0));
    let mut puts = tokio::task::JoinSet::new();
    for key in 0..200 {
        let client = client.clone();
        puts.spawn(async move { client.put(format!("k/{key}"), "v").await.map(drop) });
    }
    assert!(puts.join_all().await.iter().all(Result::is_ok));
    wait_for_epoch(&client, 2).await;
    assert_eq!(fake.ring_requests(), 2);
}

#[tokio::test]
async fn a_member_is_found_at_its_new_address_when_the_old_one_is_dead() {
    let other = Fake::start([]).await;
    let moved = Fake::start([versioned(201, 1), versioned(201, 2)]).await;
    // The leader's old address was port 1, which is closed.
    other.set_ring(ring(CLUSTER, 1, &["127.0.0.1:1", &other.address], 0));
    let client = client(&[&other]);
    assert_eq!(client.ring().await.unwrap().epoch, 1);
    other.set_ring(ring(CLUSTER, 2, &[&moved.address, &other.address], 0));
    for version in [1, 2] {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
    assert_eq!((moved.seen().len(), other.seen().len(), other.ring_requests() + moved.ring_requests()), (2, 0, 2));
}

#[tokio::test]
async fn removed_member_is_not_used_even_if_it_was_the_endpoint() {
    let gone = Fake::start([at_epoch(1, 2)]).await;
    let left = Fake::start([versioned(201, 2), versioned(201, 3)]).await;
    gone.set_ring(ring(CLUSTER, 1, &[&gone.address, &left.address], 0));
    let client = client(&[&gone]);
    client.ring().await.unwrap();
    for fake in [&gone, &left] {
        fake.set_ring(ring(CLUSTER, 2, &[&left.address], 0));
    }
    assert_eq!(client.put("k", "v").await.unwrap().version, Version(1));
    wait_for_epoch(&client, 2).await;
    let requests = gone.seen().len();
    drop(gone);
    for version in [2, 3] {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
    assert_eq!((requests, left.seen().len()), (1, 2));
    assert_eq!(client.fresh_ring().await.unwrap().members.len(), 1);
}

#[tokio::test]
async fn client_survives_the_replacement_of_all_members() {
    let first = Fake::start([]).await;
    let second = Fake::start([versioned(201, 1)]).await;
    first.set_ring(ring(CLUSTER, 1, &[&second.address], 0));
    let client = client(&[&first]);
    client.ring().await.unwrap();
    drop(first);
    assert_eq!(client.put("k", "v").await.unwrap().version, Version(1));
    second.set_ring(ring(CLUSTER, 3, &[&second.address], 0));
    assert_eq!(client.fresh_ring().await.unwrap().epoch, 3);
}

#[tokio::test]
async fn dead_leader_is_skipped() {
    let two = Fake::start([versioned(201, 1)]).await;
    // Port 1 is closed.
    two.set_ring(ring(CLUSTER, 1, &["127.0.0.1:1", &two.address], 0));
    assert_eq!(client(&[&two]).put("k", "v").await.unwrap().version, Version(1));
}

/// An address that does not respond: the queue of the listener is full, so the system ignores more connections.
struct Silent {
    address: String,
    _listener: TcpListener,
    _waiting: Vec<TcpStream>,
}

impl Silent {
    async fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let (address, mut waiting) = (listener.local_addr().unwrap(), Vec::new());
        while let Ok(connected) = timeout(Duration::from_millis(100), TcpStream::connect(address)).await {
            waiting.push(connected.unwrap());
        }
        Self { address: address.to_string(), _listener: listener, _waiting: waiting }
    }
}

#[tokio::test]
async fn an_endpoint_forwards_at_once_if_no_advertised_address_responds() {
    let endpoint = Fake::start((1..=20).map(|version| versioned(201, version))).await;
    let silent = [Silent::new().await, Silent::new().await, Silent::new().await];
    endpoint.set_ring(ring(CLUSTER, 1, &silent.each_ref().map(|silent| silent.address.as_str()), 0));
    let (client, began) = (client(&[&endpoint]), Instant::now());
    for version in 1..=20 {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
    assert_eq!(client.fresh_ring().await.unwrap().members.len(), 3);
    // One timeout of a connection is 1 s.
    assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
    assert_eq!(endpoint.seen().len(), 20);
}

#[tokio::test]
async fn one_silent_member_does_not_delay_requests_to_the_others() {
    let (endpoint, silent) = (Fake::start([]).await, Silent::new().await);
    let leader = Fake::start([versioned(201, 1), versioned(201, 2)]).await;
    for fake in [&endpoint, &leader] {
        fake.set_ring(ring(CLUSTER, 1, &[&silent.address, &leader.address, &endpoint.address], 1));
    }
    let (client, began) = (client(&[&endpoint]), Instant::now());
    for version in [1, 2] {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
    for _ in 0..3 {
        assert_eq!(client.fresh_ring().await.unwrap().epoch, 1);
    }
    assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
    assert_eq!((endpoint.seen().len(), leader.seen().len()), (0, 2));
}

/// The members advertise addresses of their own network. On the client's machine, another store has the same address.
#[tokio::test]
async fn another_store_at_an_advertised_address_is_ignored() {
    let other = Fake::start(vec![answer(421); 20]).await;
    other.set_ring(ring("ffffffff-0405-0607-0809-0a0b0c0d0e0f", 7, &[&other.address], 0));
    let endpoint = Fake::start((1..=5).map(|version| versioned(201, version))).await;
    endpoint.set_ring(ring(CLUSTER, 1, &[&other.address], 0));
    let client = client(&[&endpoint]);
    for version in 1..=5 {
        assert_eq!(client.put("k", "v").await.unwrap().version, Version(version));
    }
    assert_eq!(client.fresh_ring().await.unwrap().epoch, 1);
}

#[tokio::test]
async fn endpoints_of_two_clusters_are_refused_and_both_are_named() {
    let other = "ffffffff-0405-0607-0809-0a0b0c0d0e0f";
    let (one, two) = (Fake::start([]).await, Fake::start([]).await);
    two.set_ring(ring(other, 1, &[&two.address], 0));
    let error = client(&[&one, &two]).put("k", "v").await.unwrap_err();
    assert_eq!(error.kind(), "two-clusters");
    let text = error.to_string();
    assert!(text.contains(&format!("{} belongs to cluster {CLUSTER}", one.address)), "{text}");
    assert!(text.contains(&format!("{} to cluster {other}", two.address)), "{text}");
    assert!(one.seen().is_empty() && two.seen().is_empty());
}

#[tokio::test]
async fn store_is_unavailable_if_no_endpoint_responds() {
    let client = Client::builder(["127.0.0.1:1", "127.0.0.1:2"]).deadline(Duration::from_secs(2)).build().unwrap();
    let text = client.get("k").await.unwrap_err().to_string();
    assert!(text.contains("127.0.0.1:1: no connection (Connection refused"), "{text}");
    assert!(text.contains("127.0.0.1:2"), "{text}");
}

#[tokio::test]
async fn proxy_error_is_not_reported_as_a_wrong_port() {
    let fake = Fake::start([]).await;
    for (status, is_wrong_port) in [(404, true), (502, false), (503, false)] {
        fake.refuse_ring(answer(status));
        let client = Client::builder([fake.address.clone()]).deadline(Duration::from_secs(1)).build().unwrap();
        let error = client.get("k").await.unwrap_err();
        assert_eq!((error.kind(), error.is_wrong_port()), ("unavailable", is_wrong_port), "{error}");
    }
}

#[tokio::test]
async fn one_attempt_disables_retries() {
    let fake = Fake::start([answer(503), versioned(201, 1)]).await;
    let client = Client::builder([fake.address.clone()]).max_attempts(1).build().unwrap();
    assert_eq!(client.put("k", "v").await.unwrap_err().kind(), "unavailable");
    assert_eq!(fake.seen().len(), 1);
}

#[tokio::test]
async fn a_scan_follows_the_cursor_to_the_end() {
    let first = r#"{"items":[{"key":"a/1","version":1,"value":"x"}],"cursor":"c+1"}"#;
    let last = r#"{"items":[{"key_base64":"YS//","version":2,"value_base64":"/w=="}],"cursor":null}"#;
    let fake = Fake::start([Turn::Answer(200, vec![], first), Turn::Break, Turn::Answer(200, vec![], last)]).await;
    let scan = Scan { prefix: "a/".into(), limit: Some(1), values: true, ..Scan::default() };
    let mut pages = client(&[&fake]).pages(scan);
    let mut keys = Vec::new();
    while let Some(page) = pages.next().await.unwrap() {
        keys.extend(page.entries.into_iter().map(|entry| entry.key));
    }
    assert_eq!(keys, [&b"a/1"[..], &b"a/\xff"[..]]);
    let paths: Vec<String> = fake.seen().into_iter().map(|seen| seen.path).collect();
    assert_eq!(paths[0], "/v1/kv?prefix=a/&values=true&limit=1");
    assert_eq!(paths[2], "/v1/kv?prefix=a/&values=true&limit=1&cursor=c%2B1");
}

#[tokio::test]
async fn invalid_requests_are_not_sent() {
    let fake = Fake::start([]).await;
    let client = client(&[&fake]);
    assert_eq!(client.put("", "v").await.unwrap_err().kind(), "invalid-key");
    assert_eq!(client.get(vec![b'k'; 4097]).await.unwrap_err().kind(), "invalid-key");
    assert_eq!(client.put("k", vec![0; 9 << 20]).await.unwrap_err().kind(), "invalid-option");
    for name in ["", "with space", &"x".repeat(256)] {
        let options = PutOptions { idempotency_key: Some(name.into()), ..PutOptions::default() };
        assert_eq!(client.put_with("k", "v", &options).await.unwrap_err().kind(), "invalid-option");
    }
    assert_eq!(fake.ring_requests(), 0);
}

#[tokio::test]
async fn touch_reports_the_unknown_outcome_of_any_key() {
    let failed = |kind: &str| serde_json::json!({"problem": {"type": format!("https://annulus.dev/problems/{kind}")}});
    let response = |second| Turn::Json(200, serde_json::json!({"keys": [failed("no-leader"), failed(second)]}));
    let fake = Fake::start([response("outcome-unknown"), response("no-leader")]).await;
    let client = client(&[&fake]);
    assert!(matches!(client.touch(["a", "b"], None).await, Err(Error::OutcomeUnknown { .. })));
    assert!(matches!(client.touch(["a", "b"], None).await, Err(Error::Unavailable { .. })));
}
