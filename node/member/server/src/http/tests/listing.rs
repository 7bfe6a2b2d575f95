//! `/v1/kv?prefix=`.

use annulus_core::lane::Refusal;

use super::*;

/// All pages of a listing, as (keys, number of pages).
async fn all_pages(server: &Server, query: &str) -> (Vec<String>, usize) {
    let (mut keys, mut pages, mut cursor) = (Vec::new(), 0, String::new());
    loop {
        let response = server.get(&format!("/v1/kv?{query}{cursor}")).await;
        assert_eq!(response.status, 200, "{response:?}");
        let json = response.json();
        keys.extend(json["items"].as_array().unwrap().iter().map(|item| item["key"].as_str().unwrap().to_owned()));
        pages += 1;
        match json["cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return (keys, pages),
        }
    }
}

#[test]
fn every_key_is_listed_once_and_in_order_at_any_page_size() {
    client_port(async |server| {
        let keys: Vec<String> = (0..100).map(|n| format!("a/{n:03}")).collect();
        server.fake.fill(keys.iter().map(String::as_str), "v");
        server.fake.fill(["a", "a.", "a0", "b"], "outside");
        for page_keys in [1, 2, 7, 1000] {
            server.fake.page_keys.set(page_keys);
            for (limit, pages) in [(1000, 1), (100, 1), (99, 2), (33, 4), (7, 15), (1, 100)] {
                let listed = all_pages(&server, &format!("prefix=a/&limit={limit}")).await;
                assert_eq!(listed, (keys.clone(), pages), "{page_keys} {limit}");
            }
        }
        assert_eq!(all_pages(&server, "").await.0.len(), 104);
        assert_eq!(all_pages(&server, "prefix=c").await, (Vec::new(), 1));
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn stable_keys_are_listed_once_during_concurrent_changes() {
    client_port(async |server| {
        let keep: Vec<String> = (0..60).map(|n| format!("k{n:03}")).collect();
        server.fake.fill(keep.iter().map(String::as_str), "v");
        server.fake.page_keys.set(3);
        let (mut listed, mut cursor, mut round) = (Vec::new(), String::new(), 0);
        loop {
            let json = server.get(&format!("/v1/kv?prefix=k&limit=7{cursor}")).await.json();
            let page = json["items"].as_array().unwrap().iter().map(|item| item["key"].as_str().unwrap().to_owned());
            listed.extend(page.filter(|key| !key.contains('-')));
            round += 1;
            server.fake.fill((0..60).map(|n| format!("k{n:03}-{round}")), "v");
            server.fake.keys.borrow_mut().retain(|key, _| !key.ends_with(format!("-{}", round - 1).as_bytes()));
            match json["cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
        assert_eq!(listed, keep);
    });
}

#[test]
fn an_item_shows_text_as_text_and_other_bytes_in_base64() {
    client_port(async |server| {
        server.fake.put("a", "text");
        server.fake.put(b"\xff\xfe".to_vec(), b"\x00\xff".to_vec());
        let with = server.get("/v1/kv?values=true").await;
        assert_eq!((with.header("content-type"), with.header("annulus-epoch")), (Some("application/json"), Some("5")));
        let expected = serde_json::json!({
            "items": [
                {"key": "a", "version": 17, "value": "text"},
                {"key_base64": "//4=", "version": 18, "value_base64": "AP8="},
            ],
            "cursor": null,
            "id": with.json()["id"].as_str().unwrap(),
        });
        assert_eq!(with.json(), expected);
        let without = server.get("/v1/kv?prefix=a").await;
        assert_eq!(without.json()["items"], serde_json::json!([{"key": "a", "version": 17}]));
        assert_eq!(server.get("/v1/kv?prefix=%FF").await.json()["items"].as_array().unwrap().len(), 1);
    });
}

#[test]
fn a_page_has_a_byte_limit_but_at_least_one_item() {
    let limits = Limits { max_page_bytes: 100, ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        server.fake.fill((0..10).map(|n| format!("k{n}")), &"x".repeat(48));
        let (keys, pages) = all_pages(&server, "values=true").await;
        assert_eq!((keys.len(), pages), (10, 5));
        server.fake.put("k", "x".repeat(500));
        assert_eq!(server.get("/v1/kv?values=true").await.json()["items"].as_array().unwrap().len(), 1);
    });
}

#[test]
fn an_invalid_limit_or_cursor_is_400() {
    client_port(async |server| {
        server.fake.fill((0..9).map(|n| format!("a{n}")), "v");
        for limit in ["-1", "0", "1001", "ten"] {
            let problem = server.get(&format!("/v1/kv?limit={limit}")).await.problem(400, "invalid-parameter");
            assert_eq!((&problem["parameter"], &problem["maximum"]), (&"limit".into(), &1000.into()));
        }
        let json = server.get("/v1/kv?prefix=a&limit=3").await.json();
        let cursor = json["cursor"].as_str().unwrap();
        assert_eq!(server.get(&format!("/v1/kv?prefix=a&cursor={cursor}")).await.status, 200);
        for query in [
            format!("prefix=b&cursor={cursor}"),
            format!("cursor={cursor}"),
            format!("prefix=a&cursor={}", &cursor[1..]),
            format!("prefix=a&cursor=A{cursor}"),
            "cursor=forged".to_owned(),
            "cursor=".to_owned(),
            "cursor=%00".to_owned(),
        ] {
            server.get(&format!("/v1/kv?{query}")).await.problem(400, "invalid-cursor");
        }
        server.get("/v1/kv?prefix=%zz").await.problem(400, "invalid-parameter");
        server.get("/v1/kv?perfix=a").await.problem(400, "unknown-parameter");
        server.get("/v1/kv?values=yes").await.problem(400, "invalid-parameter");
    });
}

#[test]
fn one_failed_partition_fails_the_listing() {
    client_port(async |server| {
        server.fake.put("a", "v");
        server.fake.script(Reply::Refused(Refusal::NotLeader { leader: None }));
        server.get("/v1/kv").await.problem(503, "no-leader");
        server.fake.script(Reply::Scan(Page { items: Vec::new(), more: true, txns: None }));
        server.get("/v1/kv").await.problem(500, "internal");
    });
}

/// Memory for three values of 900 bytes.
fn little_memory() -> Limits {
    Limits { max_bytes_in_flight: 3000, max_page_bytes: 1000, max_reply_bytes: 2048, ..Limits::default() }
}

#[test]
fn values_that_do_not_fit_into_memory_together_are_listed_page_by_page() {
    with_limits(Port::Client, little_memory(), async |server| {
        let keys: Vec<String> = (0..60).map(|n| format!("k{n:02}")).collect();
        server.fake.fill(keys.iter().map(String::as_str), &"x".repeat(900));
        for (limit, pages) in [(1, 60), (2, 30), (1000, 30)] {
            assert_eq!(
                all_pages(&server, &format!("values=true&limit={limit}")).await,
                (keys.clone(), pages),
                "{limit}"
            );
        }
        let page = server.get("/v1/kv?values=true&limit=1").await.json();
        assert_eq!(page["items"][0]["value"], "x".repeat(900));
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn small_and_large_values_are_listed_together() {
    with_limits(Port::Client, little_memory(), async |server| {
        let sizes: BTreeMap<String, usize> = (0..60).map(|n| (format!("k{n:02}"), [0, 3, 2500][n % 3])).collect();
        for (key, size) in &sizes {
            server.fake.put(key.as_str(), vec![b'x'; *size]);
        }
        let (mut listed, mut cursor) = (BTreeMap::new(), String::new());
        loop {
            let page = server.get(&format!("/v1/kv?values=true{cursor}")).await;
            assert_eq!(page.status, 200, "{page:?}");
            let page = page.json();
            listed.extend(
                page["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|item| (item["key"].as_str().unwrap().to_owned(), item["value"].as_str().unwrap().len())),
            );
            let Some(next) = page["cursor"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        assert_eq!(listed, sizes);
    });
}

#[test]
fn a_key_that_is_deleted_before_its_value_is_read_is_not_listed() {
    with_limits(Port::Client, little_memory(), async |server| {
        let item = Item { version: 17, value: Bytes::from(vec![b'x'; 2500]), ttl_ms: None };
        for partition in 0..PARTITIONS {
            let items = ["a", "b"].get(partition as usize).map(|key| (Bytes::from(*key), item.clone()));
            server.fake.script(Reply::Scan(Page { items: items.into_iter().collect(), more: false, txns: None }));
        }
        server.fake.script(Reply::Get(None));
        server.fake.script(Reply::Get(Some(item)));
        let page = server.get("/v1/kv?values=true&limit=1").await.json();
        assert_eq!((&page["items"][0]["key"], &page["cursor"]), (&"b".into(), &Value::Null));
    });
}

#[test]
fn a_listing_without_memory_for_a_value_is_429() {
    with_limits(Port::Client, little_memory(), async |server| {
        server.fake.fill((0..10).map(|n| format!("k{n}")), &"x".repeat(900));
        let others = server.resources.memory.reserve(2500).unwrap();
        server.get("/v1/kv?values=true").await.problem(429, "overloaded");
        assert_eq!(server.get("/v1/kv").await.status, 200);
        drop(others);
        assert_eq!(server.get("/v1/kv?values=true").await.status, 200);
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn a_page_counts_as_bytes_in_flight_until_its_client_has_read_it() {
    client_port(async |server| {
        let bytes = 32 << 20;
        server.fake.put("a", vec![b'x'; bytes]);
        let mut client = server.connect().await;
        client.send(b"GET /v1/kv?values=true HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert!(client.read().await, "the page has begun to arrive, and does not fit into the sockets");
        assert!(server.resources.metrics.http.bytes_in_flight.get() > 32 << 20, "the page with its JSON");
        drop(client);
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while server.resources.metrics.http.bytes_in_flight.get() > 0 {
            tick.tick().await;
        }
    });
}

#[test]
fn a_large_page_is_sent_in_parts_and_its_memory_is_returned() {
    client_port(async |server| {
        server.fake.fill((0..1000).map(|n| format!("a/{n:04}")), &"v".repeat(500));
        let page = server.get("/v1/kv?prefix=a/&limit=999&values=true").await;
        assert_eq!((page.status, page.header("transfer-encoding")), (200, Some("chunked")));
        let json = page.json();
        let items = json["items"].as_array().unwrap();
        assert_eq!(
            (items.len(), &items[998]["key"], items[998]["value"].as_str().unwrap().len()),
            (999, &"a/0998".into(), 500)
        );
        assert!(json["cursor"].is_string());
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while server.resources.metrics.http.bytes_in_flight.get() > 0 {
            tick.tick().await;
        }
        let head = server.call("HEAD /v1/kv?prefix=a/&limit=999&values=true", &[], b"").await;
        assert_eq!((head.status, head.body.len()), (200, 0));
    });
}

#[test]
fn a_listing_starts_at_any_key() {
    client_port(async |server| {
        server.fake.fill(["a/1", "a/1\0", "a/2", "a/3", "b"], "v");
        let first = async |query: &str| {
            let json = server.get(&format!("/v1/kv?{query}")).await.json();
            json["items"][0]["key"].as_str().map(str::to_owned)
        };
        for (start, key) in
            [("a/1", "a/1"), ("a/1%00", "a/1\0"), ("a/10", "a/2"), ("a/3", "a/3"), ("", "a/1"), ("%00", "a/1")]
        {
            assert_eq!(first(&format!("prefix=a/&start={start}")).await.as_deref(), Some(key), "{start}");
        }
        assert_eq!(first("prefix=a/&start=a/4").await, None);
        assert_eq!(all_pages(&server, "prefix=a/&limit=1").await.0.len(), 4);
        let cursor = server.get("/v1/kv?prefix=a/&limit=1").await.json()["cursor"].as_str().unwrap().to_owned();
        server.get(&format!("/v1/kv?prefix=a/&start=a/2&cursor={cursor}")).await.problem(400, "invalid-parameter");
    });
}

#[test]
fn a_page_that_has_not_changed_is_304() {
    client_port(async |server| {
        server.fake.fill(["a/1", "a/2", "b"], "v");
        let page = server.get("/v1/kv?prefix=a/&values=true").await;
        let tag = page.header("etag").unwrap().to_owned();
        let get_if_changed = async |tag: &str| {
            server.call("GET /v1/kv?prefix=a/&values=true", &[&format!("If-None-Match: {tag}")], b"").await
        };
        for known in [
            &tag,
            &tag.replace("W/", ""),
            &format!("\"x\", {tag}"),
            &tag.replace("W/", "").replace("\"", "-gzip\"").replacen("-gzip", "", 1),
        ] {
            let same = get_if_changed(known).await;
            assert_eq!((same.status, same.header("etag"), same.body.len()), (304, Some(&*tag), 0), "{known}");
        }
        let reads_values =
            |(_, operation, _): &(_, Operation, _)| matches!(operation, Operation::Scan { scan, .. } if scan.values);
        server.fake.submitted.take();
        get_if_changed(&tag).await;
        assert!(
            !server.fake.submitted.borrow().iter().any(reads_values),
            "values are read only if something has changed"
        );
        server.fake.put("b", "other");
        assert_eq!(get_if_changed(&tag).await.status, 304);
        for change in ["PUT /v1/kv/a/1", "PUT /v1/kv/a/0", "DELETE /v1/kv/a/2"] {
            let before = server.get("/v1/kv?prefix=a/").await.header("etag").unwrap().to_owned();
            server.call(change, &[], b"new").await;
            let after = get_if_changed(&before).await;
            assert_eq!(after.status, 200, "{change}");
            assert_ne!(after.header("etag"), Some(&*before), "{change}");
        }
    });
}

#[test]
fn a_page_is_read_again_if_transactions_change_its_keys() {
    client_port(async |server| {
        server.fake.fill(["a/1", "a/2", "a/3"], "v");
        server.fake.set_level(3);
        // Counts the rounds of requests to all partitions. `keys` has one entry for each request to a partition.
        let rounds = async |query: &str, keys: &[&'static str]| {
            server.fake.submitted.take();
            server.fake.txn_keys.borrow_mut().extend(keys.iter().map(|key| Bytes::from(*key)));
            assert_eq!(server.get(&format!("/v1/kv?prefix=a/&{query}")).await.status, 200);
            server.fake.txn_keys.take();
            server.fake.submitted.borrow().len() / PARTITIONS as usize
        };
        assert_eq!(rounds("", &[]).await, 1);
        assert_eq!(rounds("", &["a/2"]).await, 2, "the second round finds no newly prepared transaction");
        assert_eq!(rounds("limit=2", &["a/3"]).await, 1, "the key is on the next page");
        assert_eq!(rounds("consistency=stale", &["a/2"]).await, 1);
        let pauses = || {
            let submitted = server.fake.submitted.borrow();
            let is_pause = |operation: &Operation| matches!(operation, Operation::Scan { scan, .. } if scan.txns.is_some_and(|query| query.pause_us > 0));
            submitted.iter().filter(|(_, operation, _)| is_pause(operation)).count()
        };
        assert_eq!(pauses(), 0);
        assert!(rounds("", &["a/2"; 5 * PARTITIONS as usize]).await > 4);
        assert!(pauses() > 0, "under load, transactions pause");
        server.fake.txn_keys.borrow_mut().extend(vec![Bytes::from("a/1"); 1_000_000]);
        server.get("/v1/kv?prefix=a/&timeout=100ms").await.problem(503, "timed-out");
    });
}
