//! Admission decisions for example pods.

use annulus_crds::inject::{CONTAINER, INJECT};
use k8s_openapi::api::core::v1 as core;
use serde_json::{Value, json};

use super::super::patch::{Found, Outcome};
use super::super::request::Missing;
use super::{outcome, patched, pod, read, rules};

fn judge(pod: &Value) -> Outcome {
    outcome(&rules(), &read(pod), None, Found::Plain)
}

fn refusal(outcome: &Outcome) -> String {
    let Outcome::Refused(refusal) = outcome else { panic!("{outcome:?}") };
    refusal.to_string()
}

fn annotated(container: Value) -> Value {
    pod(json!({INJECT: "demo"}), container)
}

fn with(key: &str, value: &str) -> Value {
    pod(json!({INJECT: "demo", key: value}), json!({}))
}

#[test]
fn sidecar_and_endpoint_variable_are_inserted_first() {
    let mut pod = annotated(json!({"env": [{"name": "URL", "value": "$(ANNULUS_ENDPOINT)/v1"}]}));
    pod["spec"]["initContainers"] = json!([{"name": "migrate", "image": "web:1"}]);
    pod["spec"]["volumes"] = json!([{"name": "cache", "emptyDir": {}}]);
    pod["metadata"]["labels"] = json!({"app": "web"});
    let patched = patched(&pod, &judge(&pod));
    let typed: core::Pod = serde_json::from_value(patched.clone()).unwrap();
    assert_eq!(serde_json::to_value(&typed).unwrap(), patched, "a field is misspelt");
    let spec = typed.spec.unwrap();
    let init = spec.init_containers.unwrap();
    assert_eq!(init.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), [CONTAINER, "migrate"]);
    assert_eq!(init[0].restart_policy.as_deref(), Some("Always"));
    let command: Vec<String> = [init[0].command.clone().unwrap(), init[0].args.clone().unwrap()].concat();
    assert_eq!(
        command.join(" "),
        "/annulus sidecar --listen 127.0.0.1:7070 --endpoint demo.shop.svc:7070 --status-listen [::]:7071 --state \
         /run/annulus/locks --owner $(POD_NAME)"
    );
    let names = |container: &core::Container| -> Vec<String> {
        container.env.iter().flatten().map(|variable| variable.name.clone()).collect()
    };
    assert_eq!(names(&spec.containers[0]), ["ANNULUS_ENDPOINT", "URL"]);
    assert_eq!(names(&init[1]), ["ANNULUS_ENDPOINT"]);
    assert_eq!(names(&init[0]), ["POD_NAME", "ANNULUS_LOG_FORMAT"]);
    let labels = typed.metadata.labels.unwrap();
    assert_eq!((labels["app"].as_str(), labels["annulus.dev/sidecar"].as_str()), ("web", "demo"));
    assert_eq!(typed.metadata.annotations.unwrap()["annulus.dev/sidecar-version"], "0.4.0");
}

#[test]
fn a_container_that_sets_the_variable_keeps_its_own() {
    let pod = annotated(json!({"env": [{"name": "ANNULUS_ENDPOINT", "value": "http://elsewhere"}]}));
    let patched = patched(&pod, &judge(&pod));
    assert_eq!(patched["spec"]["containers"], pod["spec"]["containers"]);
}

#[test]
fn the_sidecar_meets_the_restricted_standard() {
    let pod = annotated(json!({}));
    let sidecar = &patched(&pod, &judge(&pod))["spec"]["initContainers"][0];
    let context = &sidecar["securityContext"];
    assert_eq!((&context["runAsNonRoot"], &context["runAsUser"]), (&json!(true), &json!(65532)));
    assert_eq!(
        (&context["allowPrivilegeEscalation"], &context["readOnlyRootFilesystem"]),
        (&json!(false), &json!(true))
    );
    assert_eq!(
        (&context["capabilities"], &context["seccompProfile"]["type"]),
        (&json!({"drop": ["ALL"]}), &json!("RuntimeDefault"))
    );
    assert!(
        sidecar["readinessProbe"].is_null(),
        "an outage of the store would take applications out of their Services"
    );
}

#[test]
fn pod_annotation_overrides_the_namespace_label() {
    let unannotated = pod(json!({}), json!({}));
    let judge = |pod: &Value, label| outcome(&rules(), &read(pod), label, Found::Plain);
    assert!(matches!(judge(&unannotated, Some("demo")), Outcome::Patched(_)));
    assert_eq!(judge(&unannotated, None), Outcome::Untouched(None));
    assert_eq!(judge(&unannotated, Some("false")), Outcome::Untouched(None));
    assert_eq!(judge(&pod(json!({INJECT: "false"}), json!({})), Some("demo")), Outcome::Untouched(None));
    let other = pod(json!({INJECT: "other"}), json!({}));
    let patched = patched(&other, &judge(&other, Some("demo")));
    assert_eq!(patched["metadata"]["labels"]["annulus.dev/sidecar"], "other");
}

#[test]
fn injected_pod_gets_only_missing_variables() {
    let pod = annotated(json!({}));
    let mut injected = patched(&pod, &judge(&pod));
    assert_eq!(judge(&injected), Outcome::Untouched(None));
    // The sidecar stays even if the cluster was deleted and the operator was upgraded.
    let mut newer = rules();
    (newer.version, newer.image) = ("0.5.0".to_owned(), "registry.example:5000/annulus/node:0.5.0".to_owned());
    assert_eq!(outcome(&newer, &read(&injected), None, Found::Missing), Outcome::Untouched(None));
    // Another webhook adds a container.
    injected["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "mesh", "image": "mesh:1"}));
    let completed = patched(&injected, &judge(&injected));
    assert_eq!(completed["spec"]["containers"][1]["env"][0]["name"], "ANNULUS_ENDPOINT");
    assert_eq!(completed["spec"]["initContainers"], injected["spec"]["initContainers"]);
    assert_eq!(judge(&completed), Outcome::Untouched(None));
}

#[test]
fn other_use_of_the_sidecar_name_is_rejected() {
    let pod = annotated(json!({}));
    let injected = patched(&pod, &judge(&pod));
    let image = "/spec/initContainers/0/image";
    let cases: [(&str, Value, &str); 7] = [
        (image, json!("registry.example:5000/evil/node:0.4.0"), "its image is"),
        (image, json!("annulus/node"), "its image is"),
        ("/spec/initContainers/0/restartPolicy", Value::Null, "different command or restart policy"),
        ("/spec/initContainers/0/command", json!(["/bin/sh", "-c"]), "different command or restart policy"),
        ("/spec/volumes/0", json!({"name": CONTAINER, "hostPath": {"path": "/"}}), "volume"),
        ("/metadata/labels", Value::Null, "label is missing"),
        ("/metadata/labels/annulus.dev~1sidecar", json!("other"), "for the cluster `other`"),
    ];
    for (path, value, expected) in cases {
        let mut pod = injected.clone();
        *pod.pointer_mut(path).unwrap() = value;
        assert!(refusal(&judge(&pod)).contains(expected), "{path}: {:?}", judge(&pod));
    }
    for (field, expected) in [("containers", "a container named"), ("volumes", "a volume named")] {
        let mut pod = annotated(json!({}));
        pod["spec"][field] = json!([{"name": CONTAINER, "image": "x"}]);
        assert!(refusal(&judge(&pod)).contains(expected));
    }
}

#[test]
fn invalid_cluster_name_is_rejected() {
    for (value, expected) in [
        ("other/demo", "NAME.NAMESPACE"),
        ("demo.", "can't be the name"),
        (".shop", "can't be the name"),
        ("", "name of a StorageCluster"),
        ("true", "name of a StorageCluster"),
        ("Demo", "can't be the name"),
        ("demo.shop.svc", "can't be the name"),
        ("-demo", "can't be the name"),
        (&"a".repeat(64), "can't be the name"),
        ("demo\n--privileged", "can't be the name"),
        ("$(POD_NAME)", "can't be the name"),
    ] {
        let message = refusal(&judge(&pod(json!({INJECT: value}), json!({}))));
        assert!(message.contains(expected) && !message.contains('\n'), "{value}: {message}");
    }
}

#[test]
fn missing_cluster_follows_the_policy() {
    let mut rules = rules();
    for (found, expected) in [(Found::Missing, "does not exist in namespace"), (Found::Leaving, "being deleted")] {
        rules.missing = Missing::Refuse;
        let pod = read(&annotated(json!({})));
        assert!(refusal(&outcome(&rules, &pod, None, found)).contains(expected));
        rules.missing = Missing::Allow;
        let Outcome::Untouched(Some(warning)) = outcome(&rules, &pod, None, found) else { panic!() };
        assert!(warning.contains(expected) && warning.contains("without its sidecar"), "{warning}");
    }
}

#[test]
fn valid_overrides_apply_and_invalid_ones_are_rejected() {
    let pod = pod(
        json!({INJECT: "demo", "annulus.dev/sidecar-port": "8070", "annulus.dev/sidecar-status-port": "8071",
               "annulus.dev/sidecar-cpu": "0.5", "annulus.dev/sidecar-memory": "128Mi"}),
        json!({"ports": [{"containerPort": 7070}, {"containerPort": 7071}]}),
    );
    let patched = patched(&pod, &judge(&pod));
    let sidecar = &patched["spec"]["initContainers"][0];
    assert_eq!(
        sidecar["resources"],
        json!({"requests": {"cpu": "0.5", "memory": "128Mi"}, "limits": {"memory": "128Mi"}})
    );
    assert_eq!(sidecar["livenessProbe"]["exec"]["command"][4], "127.0.0.1:8070");
    assert_eq!(patched["spec"]["containers"][0]["env"][0]["value"], "http://127.0.0.1:8070");
    for (key, values) in [
        ("port", vec!["80", "0", "65536", "+8080", "", "8080 ", "7071", "http"]),
        ("status-port", vec!["1023", "-1", "7070"]),
        ("cpu", vec!["0", "0m", "65", "-1", "1.5m", "1e3", "", "10 m", "1k", "18446744073709551616m"]),
        ("metrics-tls-secret", vec!["", "other/name", "Name", "a..b"]),
        ("cpu-limit", vec!["0", "9m", "1.5m", "lots"]),
        ("memory", vec!["1Mi", "17Gi", "64", "128m", "128mi", "", "1e12", "20000000000000000000m"]),
        ("image", vec!["evil:1", "", "registry.example:5000/annulus/node:0.4.0 --x"]),
    ] {
        for value in values {
            let message = refusal(&judge(&with(&format!("annulus.dev/sidecar-{key}"), value)));
            assert!(message.contains(&format!("annulus.dev/sidecar-{key}")), "{key} {value}: {message}");
        }
    }
    let message = refusal(&judge(&with("annulus.dev/sidecar-prot", "8080")));
    assert!(
        message.contains("`annulus.dev/sidecar-prot`") && message.contains("annulus.dev/sidecar-port"),
        "{message}"
    );
    let same = "registry.example:5000/annulus/node:0.4.0";
    assert!(
        matches!(judge(&with("annulus.dev/sidecar-image", same)), Outcome::Patched(_)),
        "the operator's image is allowed"
    );
}

#[test]
fn pod_can_set_its_image_if_allowed() {
    let mut rules = rules();
    rules.allows_image = true;
    let judge = |value: &str| outcome(&rules, &read(&with("annulus.dev/sidecar-image", value)), None, Found::Plain);
    let pod = with("annulus.dev/sidecar-image", "mirror.example/annulus:dev@sha256:00");
    let patched = patched(&pod, &judge("mirror.example/annulus:dev@sha256:00"));
    assert_eq!(patched["spec"]["initContainers"][0]["image"], "mirror.example/annulus:dev@sha256:00");
    for value in ["", "-x", "a b", "a\nb", &"a".repeat(2000)] {
        assert!(refusal(&judge(value)).contains("not a valid image reference"), "{value}");
    }
}

#[test]
fn port_conflict_is_rejected_with_the_container_name() {
    for (ports, host, expected) in [
        (json!([{"containerPort": 7070}]), false, "`web` listens on port 7070"),
        (json!([{"containerPort": 7071, "protocol": "TCP"}]), false, "`web` listens on port 7071"),
        (json!([{"containerPort": 80, "hostPort": 7070}]), true, "`web` listens on port 7070"),
    ] {
        let mut pod = annotated(json!({"ports": ports}));
        pod["spec"]["hostNetwork"] = json!(host);
        pod["spec"]["dnsPolicy"] = json!("ClusterFirstWithHostNet");
        let message = refusal(&judge(&pod));
        assert!(message.contains(expected) && message.contains("annulus.dev/sidecar-"), "{message}");
    }
    for free in [json!([{"containerPort": 7070, "protocol": "UDP"}]), json!([{"containerPort": 80, "hostPort": 7070}])]
    {
        assert!(matches!(judge(&annotated(json!({"ports": free}))), Outcome::Patched(_)));
    }
}

#[test]
fn pod_without_cluster_dns_is_rejected() {
    for (host, policy, is_found) in [
        (false, "ClusterFirst", true),
        (false, "Default", false),
        (true, "ClusterFirst", false),
        (true, "ClusterFirstWithHostNet", true),
        (true, "None", false),
        (true, "Default", false),
    ] {
        let mut pod = annotated(json!({}));
        pod["spec"]["hostNetwork"] = json!(host);
        pod["spec"]["dnsPolicy"] = json!(policy);
        match judge(&pod) {
            Outcome::Patched(_) => assert!(is_found, "{host} {policy}"),
            outcome => assert!(refusal(&outcome).contains("dnsPolicy") && !is_found, "{host} {policy}"),
        }
    }
    let mut pod = annotated(json!({}));
    pod["spec"]["dnsPolicy"] = json!("None");
    pod["spec"]["dnsConfig"] = json!({"nameservers": ["10.96.0.10"], "searches": ["cluster.local"]});
    assert!(matches!(judge(&pod), Outcome::Patched(_)), "it has a search domain");
}

#[test]
fn some_pods_are_never_touched() {
    let mut windows = annotated(json!({}));
    windows["spec"]["os"] = json!({"name": "windows"});
    let mut by_selector = annotated(json!({}));
    by_selector["spec"]["nodeSelector"] = json!({"kubernetes.io/os": "windows"});
    for pod in [windows, by_selector] {
        let Outcome::Untouched(Some(warning)) = judge(&pod) else { panic!() };
        assert!(warning.contains("Windows"), "{warning}");
    }
    let mirror = pod(json!({INJECT: "demo", "kubernetes.io/config.mirror": "abc"}), json!({}));
    assert_eq!(judge(&mirror), Outcome::Untouched(None));
    let mut member = annotated(json!({}));
    member["metadata"]["labels"] = json!({"app.kubernetes.io/managed-by": "annulus-operator"});
    assert_eq!(judge(&member), Outcome::Untouched(None));
    let pod = read(&annotated(json!({})));
    for namespaces in [vec!["other"], vec![super::NAMESPACE]] {
        let mut rules = rules();
        let is_served = namespaces == [super::NAMESPACE];
        rules.namespaces = namespaces.into_iter().map(str::to_owned).collect();
        assert_eq!(outcome(&rules, &pod, None, Found::Plain) != Outcome::Untouched(None), is_served);
    }
    let mut own = rules();
    own.own_namespace = super::NAMESPACE.to_owned();
    assert_eq!(outcome(&own, &pod, None, Found::Plain), Outcome::Untouched(None));
}
