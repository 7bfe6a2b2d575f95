//! Tests of the rendered Helm charts. They require `helm`, so `cargo test` skips them and `cargo xtest` runs them.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use annulus_crds::security;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Values that enable every feature.
const EVERYTHING: &[&str] = &[
    "replicas=3",
    "commonLabels.team=7",
    "image.repository=registry.example:5000/annulus/operator",
    "image.tag=dev",
    "nodeImage.tag=dev",
    "imagePullSecrets={registry}",
    "imagePullSecrets[1].name=mirror",
    "namespaces={team-a,team-b}",
    "logFormat=text",
    "priorityClassName=system-cluster-critical",
    "nodeSelector.disk=fast",
    "tolerations[0].key=dedicated",
    "tolerations[0].operator=Exists",
    "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
    "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm.topologyKey=rack",
    "podLabels.team=storage",
    "podAnnotations.note=text",
    "networkPolicy.enabled=true",
    "injection.failurePolicy=Fail",
    "injection.missingCluster=allow",
    "injection.allowImage=true",
    "injection.cpuLimit=100m",
    "injection.image.repository=registry.example/annulus/node",
    "injection.image.tag=dev",
    "injection.certificates.by=cert-manager",
    "metrics.serviceMonitor.enabled=true",
    "metrics.serviceMonitor.labels.release=prometheus",
    "metrics.podMonitor.enabled=true",
    "metrics.podMonitor.labels.release=prometheus",
    "metrics.podMonitor.secureStores[0].namespace=team-a",
    "metrics.podMonitor.secureStores[0].name=demo",
    "metrics.podMonitor.secureStores[0].tokenSecret=token",
    "metrics.podMonitor.secureStores[1].namespace=7",
    "metrics.podMonitor.secureStores[1].name=open",
    "metrics.podMonitor.metricRelabelings[0].action=labeldrop",
    "metrics.podMonitor.metricRelabelings[0].regex=container",
    "metrics.dashboards.enabled=true",
    "metrics.dashboards.namespace=grafana",
    "metrics.dashboards.labels.grafana_dashboard=2",
    "metrics.dashboards.annotations.grafana_folder=2027",
    "metrics.alerts.enabled=true",
    "metrics.alerts.runbookUrl=https://docs.example/troubleshooting.md",
    "metrics.tls.secretName=metrics",
];

/// Values that disable every optional feature.
const MINIMAL: &[&str] = &[
    "memberNetworkPolicy.enabled=false",
    "deletionProtection.enabled=false",
    "aggregateRoles.enabled=false",
    "injection.enabled=false",
];

fn helm(values: &[&str]) -> Output {
    let values: Vec<&str> = values.iter().flat_map(|value| ["--set", value]).collect();
    template(&chart("annulus-operator"), &[&["--namespace", "annulus-system"], values.as_slice()].concat())
}

fn chart(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts").join(name)
}

fn template(chart: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new("helm");
    // A Helm binary built without release flags assumes a very old Kubernetes version.
    command.args(["template", "annulus-operator", "--kube-version", "1.34.0"]).arg(chart).args(arguments);
    command.output().expect("helm runs")
}

fn rendered(values: &[&str]) -> Vec<Value> {
    documents(&helm(values), &format!("{values:?}"))
}

fn documents(output: &Output, what: &str) -> Vec<Value> {
    assert!(output.status.success(), "{what}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let documents = serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap());
    documents.filter(|document| !document.is_null()).collect()
}

fn of_kind<'a>(documents: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    documents.iter().filter(move |document| document["kind"] == kind)
}

fn only<'a>(documents: &'a [Value], kind: &'a str) -> &'a Value {
    let mut found = of_kind(documents, kind);
    let first = found.next().unwrap_or_else(|| panic!("there is no {kind}"));
    assert!(found.next().is_none(), "there is more than one {kind}");
    first
}

/// Detects misspelt fields, which are dropped in a round trip through the type.
fn assert_round_trips<T: DeserializeOwned + Serialize>(document: &Value) {
    let typed: T = serde_json::from_value(document.clone()).unwrap_or_else(|error| panic!("{document:#}: {error}"));
    assert_eq!(serde_json::to_value(typed).unwrap(), *document);
}

#[test]
fn every_object_matches_its_kubernetes_type() {
    for values in [&[], EVERYTHING, MINIMAL] {
        assert_valid_objects(&rendered(values));
    }
}

fn assert_valid_objects(documents: &[Value]) {
    for document in documents {
        match document["kind"].as_str().unwrap() {
            "ClusterRole" => assert_round_trips::<ClusterRole>(document),
            "ClusterRoleBinding" => assert_round_trips::<ClusterRoleBinding>(document),
            "ConfigMap" => assert_round_trips::<ConfigMap>(document),
            "Deployment" => assert_round_trips::<Deployment>(document),
            "MutatingWebhookConfiguration" => assert_round_trips::<MutatingWebhookConfiguration>(document),
            "NetworkPolicy" => assert_round_trips::<NetworkPolicy>(document),
            "Role" => assert_round_trips::<Role>(document),
            "RoleBinding" => assert_round_trips::<RoleBinding>(document),
            "Service" => assert_round_trips::<Service>(document),
            "ServiceAccount" => assert_round_trips::<ServiceAccount>(document),
            "ValidatingAdmissionPolicy" => assert_round_trips::<ValidatingAdmissionPolicy>(document),
            "ValidatingAdmissionPolicyBinding" => {
                assert_round_trips::<ValidatingAdmissionPolicyBinding>(document);
            }
            "PodDisruptionBudget" => assert_round_trips::<PodDisruptionBudget>(document),
            "PodMonitor" | "PrometheusRule" | "ServiceMonitor" => {
                assert_eq!(document["apiVersion"], "monitoring.coreos.com/v1")
            }
            "Certificate" | "Issuer" => assert_eq!(document["apiVersion"], "cert-manager.io/v1"),
            kind => panic!("unexpected kind {kind}"),
        }
    }
}

/// Returns (namespace, rule) for all of the operator's own roles of this kind.
fn rules(documents: &[Value], kind: &str) -> Vec<(String, Value)> {
    let mut rules = Vec::new();
    for role in of_kind(documents, kind).filter(|role| !role.to_string().contains("aggregate-to")) {
        let namespace = role["metadata"]["namespace"].as_str().unwrap_or_default();
        for rule in role["rules"].as_array().unwrap() {
            rules.push((namespace.to_owned(), rule.clone()));
        }
    }
    rules
}

#[test]
fn roles_have_no_wildcards_and_list_only_the_webhook_secret() {
    for values in [&[], EVERYTHING, MINIMAL] {
        let documents = rendered(values);
        for role in of_kind(&documents, "ClusterRole").chain(of_kind(&documents, "Role")) {
            for rule in role["rules"].as_array().unwrap() {
                let covers_secrets = rule["resources"].to_string().contains("secrets");
                let is_named = rule["resourceNames"] == json!(["annulus-operator-webhook"]);
                let is_by_name = rule["verbs"] == json!(["get", "create", "patch"]);
                let also_deletes = rule["verbs"] == json!(["get", "create", "patch", "delete"]);
                let is_own = role["kind"] == "Role" && role["metadata"]["namespace"] == "annulus-system";
                assert!(!covers_secrets || is_by_name || (is_own && (is_named || also_deletes)), "{role:#}");
            }
            let text = role["rules"].to_string();
            for word in
                ["*", "pods/exec", "serviceaccounts/token", "roles", "clusterroles", "bind", "escalate", "impersonate"]
            {
                assert!(!text.contains(&format!("\"{word}\"")), "{word}: {role:#}");
            }
        }
    }
}

#[test]
fn permissions_are_limited_to_the_listed_namespaces() {
    let documents = rendered(&["namespaces={team-a,team-b}"]);
    let everywhere: Vec<Value> = rules(&documents, "ClusterRole").into_iter().map(|(_, rule)| rule).collect();
    let read_verbs = json!(["get", "list", "watch"]);
    assert_eq!(
        everywhere,
        [
            json!({"apiGroups": [""], "resources": ["nodes"], "verbs": read_verbs}),
            json!({"apiGroups": ["storage.k8s.io"], "resources": ["storageclasses"], "verbs": read_verbs}),
            json!({"nonResourceURLs": ["/.well-known/openid-configuration", "/openid/v1/jwks"], "verbs": ["get"]}),
            json!({"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"], "resourceNames": ["team-a", "team-b"]}),
            json!({
                "apiGroups": ["admissionregistration.k8s.io"], "resources": ["mutatingwebhookconfigurations"],
                "verbs": ["get", "list", "watch", "patch"], "resourceNames": ["annulus-operator.annulus-system"],
            }),
        ]
    );
    let of = |namespace: &str| -> Vec<Value> {
        rules(&documents, "Role").into_iter().filter(|(found, _)| found == namespace).map(|(_, rule)| rule).collect()
    };
    assert_eq!(of("team-a"), of("team-b"));

    // Without a list, the same rules apply cluster-wide.
    let all = rules(&rendered(&[]), "ClusterRole");
    assert_eq!(all.len(), everywhere.len() + of("team-a").len());
    assert!(of("team-a").iter().all(|rule| all.iter().any(|(_, found)| found == rule)));

    let environment = &only(&documents, "Deployment")["spec"]["template"]["spec"]["containers"][0]["env"];
    let expected = json!({"name": "ANNULUS_NAMESPACES", "value": "team-a,team-b"});
    assert!(environment.as_array().unwrap().contains(&expected), "{environment:#}");
}

#[test]
fn the_operator_may_update_its_lease() {
    for values in [&[], EVERYTHING] {
        let documents = rendered(values);
        let environment = &only(&documents, "Deployment")["spec"]["template"]["spec"]["containers"][0]["env"];
        let name = environment.as_array().unwrap().iter().find(|variable| variable["name"] == "ANNULUS_LEASE_NAME");
        let name = &name.unwrap()["value"];
        let changes = rules(&documents, "Role").into_iter().find(|(namespace, rule)| {
            namespace == "annulus-system" && rule["resources"][0] == "leases" && rule["resourceNames"][0] == *name
        });
        assert_eq!(changes.unwrap().1["verbs"], json!(["get", "update", "patch"]));
    }
}

#[test]
fn no_pod_names_a_user_on_openshift() {
    let openshift = ["--api-versions", "security.openshift.io/v1"];
    for (arguments, is_assigned) in [
        (&openshift[..], true),
        (&["--set", "podUser=Assigned"], true),
        (&[openshift[0], openshift[1], "--set", "podUser=Fixed"], false),
        (&[], false),
    ] {
        let text = String::from_utf8(template(&chart("annulus-operator"), arguments).stdout).unwrap();
        assert_eq!((text.contains("ANNULUS_ASSIGNED_USERS"), text.contains("65532")), (is_assigned, !is_assigned));
    }
}

#[test]
fn the_operators_pod_meets_the_restricted_standard() {
    for values in [&[], EVERYTHING] {
        let documents = rendered(values);
        let pod = &only(&documents, "Deployment")["spec"]["template"]["spec"];
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        assert_eq!(pod["securityContext"]["runAsUser"], 65532);
        assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
        for container in pod["containers"].as_array().unwrap() {
            let context = &container["securityContext"];
            assert_eq!(context["allowPrivilegeEscalation"], false);
            assert_eq!(context["readOnlyRootFilesystem"], true);
            assert_eq!(context["capabilities"], json!({"drop": ["ALL"]}));
            assert!(container["resources"]["limits"]["memory"].is_string());
        }
        // The standard allows Secrets. The only one is the optional certificate for metrics.
        let volumes = pod["volumes"].as_array().into_iter().flatten();
        let is_secret: Vec<bool> = volumes.map(|volume| volume["secret"].is_object()).collect();
        assert_eq!(is_secret, if values.is_empty() { vec![] } else { vec![true] });
        assert!(pod["hostNetwork"].is_null());
    }
}

/// The members' NetworkPolicies admit pods with this label.
#[test]
fn the_operator_pod_has_the_name_label() {
    for values in [&[], EVERYTHING] {
        let documents = rendered(values);
        let labels = &only(&documents, "Deployment")["spec"]["template"]["metadata"]["labels"];
        assert_eq!(labels[annulus_crds::labels::NAME], annulus_crds::labels::MANAGER);
    }
}

#[test]
fn deletion_protection_is_limited_to_the_listed_namespaces() {
    let documents = rendered(&["namespaces={team-a}"]);
    let binding = only(&documents, "ValidatingAdmissionPolicyBinding");
    assert_eq!(binding["spec"]["policyName"], only(&documents, "ValidatingAdmissionPolicy")["metadata"]["name"]);
    let namespaces = &binding["spec"]["matchResources"]["namespaceSelector"]["matchExpressions"][0]["values"];
    assert_eq!(*namespaces, json!(["team-a"]));
    assert!(of_kind(&rendered(MINIMAL), "ValidatingAdmissionPolicy").next().is_none());
}

/// Returns a webhook's selectors on `kubernetes.io/metadata.name` as (operator, values).
fn namespaces(webhook: &Value) -> Vec<(&str, &Value)> {
    let expressions = webhook["namespaceSelector"]["matchExpressions"].as_array().unwrap().iter();
    let by_name = expressions.filter(|expression| expression["key"] == "kubernetes.io/metadata.name");
    by_name.map(|expression| (expression["operator"].as_str().unwrap(), &expression["values"])).collect()
}

#[test]
fn the_webhook_matches_opted_in_pods_outside_system_namespaces() {
    let excluded = json!(["kube-system", "kube-node-lease", "kube-public", "annulus-system"]);
    for (values, policy) in [(&[] as &[&str], "Ignore"), (EVERYTHING, "Fail")] {
        let documents = rendered(values);
        let webhooks = only(&documents, "MutatingWebhookConfiguration")["webhooks"].as_array().unwrap();
        let inject_selector = |webhook: &Value| webhook["namespaceSelector"]["matchExpressions"][0].clone();
        assert_eq!(inject_selector(&webhooks[0]), json!({"key": "annulus.dev/inject", "operator": "Exists"}));
        assert_eq!(inject_selector(&webhooks[1]), json!({"key": "annulus.dev/inject", "operator": "DoesNotExist"}));
        assert!(webhooks[0]["matchConditions"].is_null() && webhooks[1]["matchConditions"].is_array());
        for webhook in webhooks {
            let names = namespaces(webhook);
            assert_eq!(names[0], ("NotIn", &excluded));
            assert_eq!(names.get(1).is_some(), !values.is_empty());
            assert_eq!((&webhook["failurePolicy"], &webhook["sideEffects"]), (&json!(policy), &json!("None")));
            assert_eq!(webhook["rules"][0]["operations"], json!(["CREATE"]));
            let members = &webhook["objectSelector"]["matchExpressions"][0];
            assert_eq!(members["key"], annulus_crds::labels::MANAGED_BY);
            assert_eq!(members["values"], json!([annulus_crds::labels::MANAGER]));
            // If the chart set caBundle, an upgrade would overwrite the operator's value.
            assert!(webhook["clientConfig"]["caBundle"].is_null());
        }
    }
    let namespaces_of = rendered(&["namespaces={team-a}"]);
    let webhooks = &only(&namespaces_of, "MutatingWebhookConfiguration")["webhooks"];
    assert_eq!(namespaces(&webhooks[0])[1], ("In", &json!(["team-a"])));
    assert!(of_kind(&rendered(MINIMAL), "MutatingWebhookConfiguration").next().is_none());
}

#[test]
fn the_deployment_matches_the_webhook_objects() {
    for values in [&[], EVERYTHING] {
        let documents = rendered(values);
        let container = &only(&documents, "Deployment")["spec"]["template"]["spec"]["containers"][0];
        let variable = |name: &str| {
            let found = container["env"].as_array().unwrap().iter().find(|variable| variable["name"] == name);
            found.unwrap_or_else(|| panic!("{name} is not set"))["value"].clone()
        };
        let configuration = only(&documents, "MutatingWebhookConfiguration");
        assert_eq!(variable("ANNULUS_WEBHOOK_CONFIGURATION"), configuration["metadata"]["name"]);
        let service = &configuration["webhooks"][0]["clientConfig"]["service"];
        assert_eq!(variable("ANNULUS_WEBHOOK_SERVICE"), service["name"]);
        let services: Vec<&Value> = of_kind(&documents, "Service").collect();
        let found = services.iter().find(|found| found["metadata"]["name"] == service["name"]).unwrap();
        assert_eq!((&found["spec"]["ports"][0]["port"], &service["path"]), (&service["port"], &json!("/inject")));
        let target = &found["spec"]["ports"][0]["targetPort"];
        let ports = container["ports"].as_array().unwrap();
        assert!(ports.iter().any(|port| port["name"] == *target && port["containerPort"] == 9443));
        if let Some(certificate) = of_kind(&documents, "Certificate").next() {
            assert_eq!(variable("ANNULUS_WEBHOOK_SECRET"), certificate["spec"]["secretName"]);
            assert_eq!(variable("ANNULUS_WEBHOOK_CERTIFICATES"), "cert-manager");
        }
    }
}

#[test]
fn invalid_values_are_rejected() {
    for value in [
        "image.tga=dev",
        "replica=2",
        "replicas=many",
        "logFormat=xml",
        "namespaces={Team_A}",
        "resources.cpu=1",
        "injection.failurePolicy=Maybe",
        "injection.cpuLimit=much",
        "imagePullSecrets[0].nam=registry",
        "metrics.podMonitor.interval=often",
        "metrics.podMonitor.secureStores[0].name=demo",
        "metrics.podMonitor.secureStores[0].namespace=a,metrics.podMonitor.secureStores[0].name=.*",
        "metrics.dashboards.namespace=Grafana",
        "metrics.alerts.runbookUrl=docs/troubleshooting.md",
        "metrics.alerts.runbookUrl=https://docs.example/troubleshooting.md#alerts",
    ] {
        let output = helm(&[value]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains("values don't meet the specifications"),
            "{value}: {stderr}"
        );
    }
}

/// Copies the operator's chart and replaces its values.yaml.
fn with_defaults(name: &str, values: &str) -> PathBuf {
    let (from, to) = (chart("annulus-operator"), Path::new(env!("CARGO_TARGET_TMPDIR")).join(name));
    for folder in [from.clone(), from.join("templates"), from.join("dashboards"), from.join("rules")] {
        std::fs::create_dir_all(to.join(folder.strip_prefix(&from).unwrap())).unwrap();
        for file in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file())
        {
            std::fs::copy(&file, to.join(file.strip_prefix(&from).unwrap())).unwrap();
        }
    }
    std::fs::write(to.join("values.yaml"), values).unwrap();
    to
}

#[test]
fn missing_and_empty_values_get_their_defaults() {
    // `helm upgrade --reuse-values` uses the values of the previous release instead of values.yaml.
    let defaults = rendered(&[]);
    let older =
        template(&with_defaults("older", "image: {pullPolicy: IfNotPresent}"), &["--namespace", "annulus-system"]);
    assert_eq!(documents(&older, "no values.yaml"), defaults);
    let values = std::fs::read_to_string(chart("annulus-operator").join("values.yaml")).unwrap();
    let values: Value = serde_yaml::from_str(&values).unwrap();
    for key in values.as_object().unwrap().keys() {
        assert_eq!(rendered(&[&format!("{key}=null")]), defaults, "{key} is empty");
    }
    // Defaults do not override a removed limit or a false value.
    let documents = rendered(&["resources.limits.memory=null", "podDisruptionBudget.enabled=false"]);
    let resources = &only(&documents, "Deployment")["spec"]["template"]["spec"]["containers"][0]["resources"];
    assert!(resources["limits"]["memory"].is_null() && resources["requests"]["memory"].is_string());
    assert!(of_kind(&documents, "PodDisruptionBudget").next().is_none());
}

#[test]
fn a_parent_chart_can_disable_each_chart() {
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR")).join("around");
    std::fs::create_dir_all(parent.join("charts")).unwrap();
    for name in ["annulus-operator", "annulus-crds"] {
        let link = parent.join("charts").join(name);
        let _ = std::fs::remove_file(&link);
        std::os::unix::fs::symlink(chart(name).canonicalize().unwrap(), link).unwrap();
    }
    let dependency = |name: &str| json!({"name": name, "version": env!("CARGO_PKG_VERSION"), "condition": format!("{name}.enabled")});
    let metadata = json!({"apiVersion": "v2", "name": "around", "version": "1.0.0",
                       "dependencies": [dependency("annulus-operator"), dependency("annulus-crds")]});
    std::fs::write(parent.join("Chart.yaml"), metadata.to_string()).unwrap();
    let values = json!({"annulus-operator": {"enabled": true, "resources": null}, "annulus-crds": {"enabled": false}});
    std::fs::write(parent.join("values.yaml"), values.to_string()).unwrap();
    let installed = documents(&template(&parent, &[]), "one of two");
    only(&installed, "Deployment");
    assert!(of_kind(&installed, "CustomResourceDefinition").next().is_none());
    let set = ["--set", "annulus-operator.enabled=false,annulus-crds.enabled=true"];
    let installed = documents(&template(&parent, &set), "the other one");
    assert!(of_kind(&installed, "CustomResourceDefinition").next().is_some() && installed.len() == 5);
}

#[test]
fn numbers_are_quoted_where_kubernetes_expects_strings() {
    let mut arguments = vec!["--namespace", "2024", "--name-template", "7"];
    for value in [
        "image.tag=20261224",
        "namespaces={2025}",
        "podLabels.version=3",
        "podAnnotations.build=12345678",
        "nodeSelector.gpu=true",
        "injection.cpuLimit=1",
        "metrics.alerts.enabled=true",
    ] {
        arguments.extend(["--set", value]);
    }
    let chart = with_defaults("numbers", "nodeImage: {tag: 20261225}");
    let mut command = Command::new("helm");
    command.args(["template", "--kube-version", "1.34.0"]).arg(chart).args(arguments);
    let documents = documents(&command.output().unwrap(), "numbers");
    assert_valid_objects(&documents);
    let pod = &only(&documents, "Deployment")["spec"]["template"];
    let container = &pod["spec"]["containers"][0];
    assert_eq!(container["image"], "annulus/operator:20261224");
    let environment = container["env"].as_array().unwrap();
    for (name, value) in [
        ("ANNULUS_NODE_IMAGE", "annulus/node:20261225"),
        ("ANNULUS_NAMESPACES", "2025"),
        ("ANNULUS_SIDECAR_CPU_LIMIT", "1"),
    ] {
        assert!(environment.contains(&json!({"name": name, "value": value})), "{name}: {environment:?}");
    }
    assert_eq!(
        (&pod["metadata"]["annotations"]["build"], &pod["spec"]["nodeSelector"]["gpu"]),
        (&json!("12345678"), &json!("true"))
    );
}

#[test]
fn common_labels_are_on_every_object_and_change_no_selector() {
    let (plain, labelled) =
        (rendered(&[]), rendered(&["commonLabels.team=storage", "commonLabels.app\\.kubernetes\\.io/name=x"]));
    for (plain, labelled) in plain.iter().zip(&labelled) {
        let mut labels = plain["metadata"]["labels"].clone();
        labels["team"] = json!("storage");
        assert_eq!(labelled["metadata"]["labels"], labels);
        assert_eq!(labelled["spec"]["selector"], plain["spec"]["selector"]);
    }
    assert_eq!(only(&labelled, "Deployment")["spec"]["template"]["metadata"]["labels"]["team"], "storage");
}

#[test]
fn extra_objects_are_rendered_as_templates() {
    let values = Path::new(env!("CARGO_TARGET_TMPDIR")).join("objects.yaml");
    let objects = json!({"extraObjects": [
        {"kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}-extra"}},
        "kind: Notes\ntext: {{ include \"annulus-operator/templates/NOTES.txt\" . | quote }}",
    ]});
    std::fs::write(&values, objects.to_string()).unwrap();
    let output = template(&chart("annulus-operator"), &["--values", values.to_str().unwrap()]);
    let documents = documents(&output, "more objects");
    assert_eq!(only(&documents, "ConfigMap")["metadata"]["name"], "annulus-operator-extra");
    let notes = only(&documents, "Notes")["text"].as_str().unwrap();
    assert!(notes.contains("Next steps") && notes.contains("rollout status deployment/annulus-operator"), "{notes}");
    // Here, Helm's capabilities lack the CRDs, as they do just after their installation.
    assert!(!notes.contains("Install the CRDs"), "{notes}");
}

#[test]
fn the_operator_has_two_pods_a_budget_and_short_tolerations() {
    let documents = rendered(&[]);
    let deployment = only(&documents, "Deployment");
    assert_eq!(deployment["spec"]["replicas"], 2);
    assert_eq!(only(&documents, "PodDisruptionBudget")["spec"]["selector"], deployment["spec"]["selector"]);
    assert!(of_kind(&rendered(&["replicas=1"]), "PodDisruptionBudget").next().is_none());
    let seconds = |values: &[&str]| -> Vec<(String, Value)> {
        let documents = rendered(values);
        let tolerations = &only(&documents, "Deployment")["spec"]["template"]["spec"]["tolerations"];
        let all = tolerations.as_array().unwrap().iter();
        all.map(|one| (one["key"].as_str().unwrap_or_default().to_owned(), one["tolerationSeconds"].clone())).collect()
    };
    let (not_ready, unreachable) = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable");
    assert_eq!(seconds(&[]), [(not_ready.to_owned(), json!(30)), (unreachable.to_owned(), json!(30))]);
    let own = ["tolerations[0].key=node.kubernetes.io/unreachable", "tolerations[0].operator=Exists"];
    assert_eq!(seconds(&own), [(unreachable.to_owned(), Value::Null), (not_ready.to_owned(), json!(30))]);
    assert_eq!(seconds(&["tolerations[0].operator=Exists"]).len(), 1);
}

fn alerts(documents: &[Value]) -> &[Value] {
    let rules = only(documents, "PrometheusRule")["spec"]["groups"][0]["rules"].as_array().unwrap();
    assert!(!rules.is_empty());
    rules
}

#[test]
fn every_alert_links_to_its_troubleshooting_section() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/troubleshooting.md");
    let page = std::fs::read_to_string(page).unwrap();
    for alert in alerts(&rendered(EVERYTHING)) {
        let (name, annotations) = (alert["alert"].as_str().unwrap(), &alert["annotations"]);
        let section = format!("troubleshooting.md#{}", name.to_lowercase());
        assert!(annotations["description"].as_str().unwrap().ends_with(&format!(". See docs/{section}")), "{alert:#}");
        assert_eq!(annotations["runbook_url"], format!("https://docs.example/{section}"));
        assert!(page.contains(&format!("\n### {name}\n")), "docs/troubleshooting.md has no section {name}");
    }
}

/// With one member down, the operator's budget requires all pods. The budget alone would report a working store as lost.
#[test]
fn members_are_not_reported_lost_while_the_store_is_available() {
    let documents = rendered(EVERYTHING);
    let alert = alerts(&documents).iter().find(|alert| alert["alert"] == "AnnulusMembersLost").unwrap();
    let exception =
        r#"unless on (namespace, cluster) (annulus_operator_cluster_condition{condition="Available"} == 1)"#;
    assert!(alert["expr"].as_str().unwrap().ends_with(exception), "{alert:#}");
}

#[test]
fn the_alerts_about_damage_use_metrics_of_the_operator() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../operator/src/metrics/integrity.rs");
    let (source, documents) = (std::fs::read_to_string(source).unwrap(), rendered(EVERYTHING));
    for name in ["AnnulusDamageNotRepaired", "AnnulusDamageFound", "AnnulusPartitionDisputed", "AnnulusCheckOverdue"] {
        let alert = alerts(&documents).iter().find(|alert| alert["alert"] == name).expect(name);
        let words = alert["expr"].as_str().unwrap().split(['(', ')', '{']);
        let metrics: Vec<&str> = words.filter_map(|word| word.strip_prefix("annulus_operator_")).collect();
        assert!(!metrics.is_empty() && metrics.iter().all(|it| source.contains(&format!("(\"{it}\","))), "{alert:#}");
    }
}

#[test]
fn the_runbook_url_is_optional_and_works_with_reused_values() {
    let (enabled, url) = ("metrics.alerts.enabled=true", "metrics.alerts.runbookUrl=https://docs.example/a%20b");
    let without_url = rendered(&[enabled]);
    assert!(alerts(&without_url).iter().all(|alert| alert["annotations"].get("runbook_url").is_none()));
    assert_eq!(rendered(&[enabled, "metrics.alerts.runbookUrl=null"]), without_url);

    // With `--reuse-values`, the values of an older release have no runbookUrl.
    let older = with_defaults("without-runbook", "metrics: {alerts: {enabled: true}}");
    let upgrade = |value| documents(&template(&older, &["--namespace", "annulus-system", "--set", value]), value);
    assert_eq!(upgrade(enabled), without_url);
    let with_url = upgrade(url);
    assert_eq!(alerts(&with_url)[0]["annotations"]["runbook_url"], "https://docs.example/a%20b#annulusnotavailable");
}

#[test]
fn monitoring_is_off_by_default_and_can_be_enabled_with_reused_values() {
    let is_monitoring = |document: &&Value| document["kind"] == "PodMonitor" || document["kind"] == "ConfigMap";
    assert_eq!(rendered(&[]).iter().filter(is_monitoring).count(), 0);
    let enabled = "metrics.podMonitor.enabled=true,metrics.dashboards.enabled=true";
    let expected = rendered(&[enabled]);
    assert_eq!(expected.iter().filter(is_monitoring).count(), 3);
    let older = with_defaults("without-monitoring", "metrics: {serviceMonitor: {enabled: false, interval: 30s}}");
    assert_eq!(documents(&template(&older, &["--namespace", "annulus-system", "--set", enabled]), enabled), expected);
}

#[test]
fn a_secure_store_has_its_own_pod_monitor_beside_its_ca() {
    let documents = rendered(EVERYTHING);
    let monitor = |namespace: &str| {
        let found = of_kind(&documents, "PodMonitor").find(|it| it["metadata"]["namespace"] == namespace);
        let found = found.expect(namespace);
        assert_eq!(found["metadata"]["labels"]["release"], "prometheus");
        let endpoint = &found["spec"]["podMetricsEndpoints"][0];
        assert_eq!(endpoint["metricRelabelings"], json!([{"action": "labeldrop", "regex": "container"}]));
        (&found["spec"], endpoint)
    };
    let (spec, endpoint) = monitor("team-a");
    assert_eq!(spec["selector"]["matchLabels"]["app.kubernetes.io/instance"], "demo");
    assert_eq!(endpoint["tlsConfig"]["serverName"], security::member_name("demo", "team-a"));
    let ca = json!({"name": security::ca_config_map("demo", "team-a", "team-a"), "key": security::CA_KEY});
    assert_eq!(endpoint["tlsConfig"]["ca"]["configMap"], ca);
    assert_eq!(endpoint["authorization"]["credentials"], json!({"name": "token", "key": security::TOKEN_KEY}));
    assert!(monitor("7").1["authorization"].is_null());

    let (spec, endpoint) = monitor("annulus-system");
    assert_eq!(spec["namespaceSelector"], json!({"matchNames": ["team-a", "team-b"]}));
    assert_eq!(endpoint["relabelings"].as_array().unwrap().last().unwrap()["regex"], "team-a/demo|7/open");
}

#[test]
fn a_store_that_is_listed_twice_is_rejected() {
    let stores = r#"metrics.podMonitor={"enabled": true, "secureStores": [STORE, STORE]}"#;
    let stores = stores.replace("STORE", r#"{"namespace": "a", "name": "b"}"#);
    let output = template(&chart("annulus-operator"), &["--set-json", &stores]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("lists a/b twice"));
}

#[test]
fn dashboards_reach_the_sidecar_of_grafana_unchanged() {
    for (values, namespace, label) in
        [(&["metrics.dashboards.enabled=true"][..], "annulus-system", "1"), (EVERYTHING, "grafana", "2")]
    {
        let documents = rendered(values);
        assert_eq!(of_kind(&documents, "ConfigMap").count(), 2);
        for map in of_kind(&documents, "ConfigMap") {
            assert_eq!(map["metadata"]["namespace"], namespace);
            assert_eq!(map["metadata"]["labels"]["grafana_dashboard"], label);
            let (name, content) = map["data"].as_object().unwrap().iter().next().unwrap();
            let file = chart("annulus-operator").join("dashboards").join(name);
            assert_eq!(*content, std::fs::read_to_string(file).unwrap());
            // `kubectl apply` copies the object to an annotation of at most 256 KiB.
            assert!(map.to_string().len() < 200 * 1024, "{name}");
        }
    }
}
