"""The treatment of each example, and the things that the text of the manual asks its reader to do.

Patterns are regular expressions for the text of a step. Commands can use the functions of helpers.sh.
"""

import re
from dataclasses import dataclass, field
from enum import Enum

from released_manual import Step, pages, steps


class Treatment(Enum):
    RUN = "run"
    CHECKED = "checked"
    EXCLUDED = "excluded"


# These patterns see the page, the block and the text: "docs/keys.md, block 1: curl …".
EXCLUDED = {
    r"^docs/(storage|backup-format)\.md": "describes a format, which the tests with fixtures cover",
    r": (cargo|charts/release/|go test|ANNULUS_BIN=|npm (test|run)|python3 -m unittest|ruff )": "builds or tests the source",
    r": (sha256sum|tar|sudo|kind|skopeo|docker|pip|npm|pnpm|git|go mod|kubectl krew) |install\.yaml": "installs the files of a release",
    r": kubectl (--namespace \S+ )?(create secret|get configmap|rollout|logs|port-forward|annotate|delete pods)": "needs Kubernetes",
    r"kind: (Deployment|NetworkPolicy)|annotations: |projected:|annulus\(\)|/etcd/endpoints|--etcd-servers": "needs pods",
    r": (etcdutl |rule_files:)|kubernetes\.md.*openssl": "is for another program, and uses nothing of ours",
}
CHECKED = r"(\w+=\$\()?kubectl (?!delete pod)|helm |.*^(spec|metrics):(?!\n  subjects)"
RUN = r'(\(umask|export|kill|consul|kubectl delete pod) |FIRST=|name: |spec:|event: |\{"time"|.*\b(annulus|curl|etcdctl) '

# The command for a block in another language than the shell's. The file `example` has the block.
COMMANDS = {"python": "run_python", "js": "run_js", "go": "run_go", "rust": "run_rust", "yaml": "kubectl apply -f example"}
OPERATOR_CHART = 'helm template annulus-operator "$CHECKOUT/charts/annulus-operator" --kube-version 1.34.0'
REPLACEMENTS = {
    r"helm (?:install|upgrade) (\S+) \S+": r'helm template \1 "$CHECKOUT/charts/\1" --kube-version 1.34.0',
    r" --(reset-then-)?reuse-values": "",
    r"REGISTRY": "registry.example",
    r"^demo(-2)?  3 .*": "",  # The stand-in for kubectl prints only the header of a table.
}


def treatment(step: Step) -> Treatment | None:
    if any(re.search(pattern, str(step)) for pattern in EXCLUDED):
        return Treatment.EXCLUDED
    if step.language in ("sh", "yaml") and re.match(CHECKED, step.text, re.MULTILINE | re.DOTALL):
        return Treatment.CHECKED
    if step.language in ("python", "js", "go", "rust") or (step.language and re.match(RUN, step.text)):
        return Treatment.RUN
    return None


@dataclass(frozen=True)
class Note:
    before: str = ""
    command: str = ""  # Runs instead of the step.
    typed: str = ""  # The answer to a question on the terminal.
    status: int = 0
    output: str = ""  # In addition to the output that the manual shows.
    after: str = ""  # Is repeated until it succeeds.
    is_endless: bool = False


def endless(output: str = "", after: str = "", before: str = "") -> Note:
    return Note(before=before, output=output, after=after, is_endless=True)


def has(key: str, value: str, options: str = "") -> str:
    return f'[[ $(annulus get {key} {options}) == "{value}" ]]'


NOTES = {
    r"^annulus dev": endless("…Ctrl-C…"),
    r"\Aspec:\n  (finalBackup|storage|access)": Note(command="kubectl apply -f example StorageCluster"),
    r"\Ametadata: .*patroni": Note(command="kubectl apply -f example StorageKeyspace"),
    r"^metrics:": Note(command=f"cp example monitoring.yaml; {OPERATOR_CHART} --values example"),
}


@dataclass(frozen=True)
class Session:
    """Steps of one page that share a folder and a network. Without `blocks`, it has the whole page."""

    page: str
    notes: dict[str, Note] = field(default_factory=dict)
    setup: str = "store"
    replacements: dict[str, str] = field(default_factory=dict)
    blocks: tuple[int, ...] = ()

    @property
    def name(self) -> str:
        return re.sub(r"\W", "_", " ".join([self.page.removesuffix(".md"), *map(str, self.blocks)]))

    def steps(self) -> list[Step]:
        chosen = [step for step in steps(self.page) if not self.blocks or step.blocks[0] in self.blocks]
        return [step for step in chosen if treatment(step) in (Treatment.RUN, Treatment.CHECKED)]

    def note(self, step: Step) -> Note:
        notes = [*self.notes.items(), *NOTES.items()]
        return next((note for pattern, note in notes if re.search(pattern, step.text, re.MULTILINE)), Note())


def sessions() -> dict[str, Session]:
    """Returns the listed sessions, and a plain one for each other page."""
    plain = [Session(page) for page in pages() if all(session.page != page for session in SESSIONS)]
    return {session.name: session for session in SESSIONS + plain}


ETCD = (
    "etcd --data-dir etcd --listen-client-urls http://10.0.0.9:2379 --advertise-client-urls http://10.0.0.9:2379 >etcd.log 2>&1 &\n"
    "export ETCDCTL_ENDPOINTS=etcd-1:2379; retry etcdctl put secret 1"
)
VAULT_HAS_ONE_KEY = "annulus keyspaces list | grep -E '^vault +1 '"
TLS = "--tls-ca ca.crt --tls-cert member.crt --tls-key member.key"
WAITERS = "annulus locks --waiters --keyspace default"
COLOUR = "annulus put config/colour green"
AT_8070 = "--endpoint 127.0.0.1:8070"
STANDBY = {
    r"create .*:7070": Note(before="annulus put old 1", after="annulus backup get ./archive old"),
    r"follow .*:8070": Note(after=has("old", "1", f"{AT_8070} --consistency stale --timeout 1s")),
    r"promote": Note(typed="y", after=f"annulus put new 2 {AT_8070}"),
    r"create .*:8070": Note(after="annulus backup get ./archive new"),
}
PYTHON, JAVASCRIPT, GO = (f"node/clients/{name}/README.md" for name in ("python", "javascript", "go"))

# The longest sessions are first.
SESSIONS = [
    Session(
        "docs/standby.md",
        STANDBY | {r"hand-over": Note(typed="y"), r"follow .*:7070": Note(after=has("new", "2", "--consistency stale --timeout 1s"))},
        setup="",
        blocks=(1, 2, 4, 5),
    ),
    Session("docs/standby.md", STANDBY, setup="", blocks=(1, 2, 3)),
    Session(
        "docs/operations.md",
        {
            r"^annulus node": endless(after="curl --fail 10.0.0.1:7170/admin/v1/status"),
            r"^annulus init": Note(before="member 2; member 3", output="export ANNULUS_ENDPOINT=…"),
            r"members add": Note(before="member 4; retry curl --fail 10.0.0.4:7170/admin/v1/status"),
            r"members remove": Note(before="annulus members undrain node-2"),
        },
        setup="export ANNULUS_ENDPOINT=10.0.0.1:7070",
        # The changelog has the step `--open`.
        replacements={"/var/lib/annulus": "node-1", r"^annulus init": r"\g<0> --partitions 4 --open"},
        blocks=(1, 2, 5),
    ),
    Session(
        "docs/operations.md",
        {
            r"^annulus init": endless(after="cp certs/{ca.crt,member.crt,member.key} ."),
            r"^annulus node": endless(
                before=f"member 2 --clients Authenticated {TLS}; member 3 --clients Authenticated {TLS}",
                after="annulus put a 1 --endpoint 10.0.0.1:7070 --ca ca.crt --cert certs/user-owner.crt --cert-key certs/user-owner.key",
            ),
        },
        setup="",
        replacements={"…": "$(options 1)", r"^annulus init": r"\g<0> --partitions 4"},
        blocks=(3, 4),
    ),
    Session(
        "docs/recovery.md",
        {r"members recover": Note(typed="node-2,node-3", after=has("a", "1"))},
        setup="member 1; member 2; member 3; annulus init 10.0.0.{1,2,3} --partitions 4 --open\n"
        "export ANNULUS_ENDPOINT=10.0.0.1:7070; annulus put a 1; retry annulus get a --consistency stale; stop $NODE_2 $NODE_3",
    ),
    Session(
        "docs/backups.md",
        {
            r"restore \./backups": Note(after=has("orders/17", "tea", AT_8070)),
            r"create s3\S+$": Note(after="annulus backup create shop --name nightly-17"),
            r"--continuous": endless(before="annulus put later 1", after="annulus backup get shop later"),
            r"restore s3\S+ +#": Note(before="store --members 1 --client-port 9070; export ANNULUS_ENDPOINT=127.0.0.1:9070"),
            r"restore s3\S+ --time \S+ +#": Note(before="store --members 1 --client-port 6070; export ANNULUS_ENDPOINT=127.0.0.1:6070"),
            r"--as vault-copy": Note(after="annulus keyspaces list | grep vault-copy"),
            r"--replace": Note(typed="y"),
            r"--into": Note(after=has("restored/orders/17", "tea")),
            r"backup get": Note(output="tea"),
            r"scan .* orders/": Note(output="orders/17 tea"),
        },
        setup="store; annulus put orders/17 tea; annulus keyspaces create vault; annulus keyspaces create kube",
        replacements={"s3://backups/": "./", "1h ago": "0s ago", r"2030-\S+": "$(date -u +%FT%T.%3NZ)"},
    ),
    Session(
        "docs/locks.md",
        {
            r"^annulus lock backup": Note(output="done"),
            r"^annulus elect": endless("done"),
            r"^annulus watch": endless("lock backup …", after="annulus lock backup -- true"),
            r"^annulus locks": Note(output="scheduler holds …"),
            r"/renew": Note(before="token=$(curl 127.0.0.1:7070/v1/locks/job | jq '.holders[0].token')"),
            r"^annulus lock job": endless("holding job=…", after="annulus get report"),
            r"^kill": Note(after="! kill -0 $FIRST"),
        },
        setup="store; echo 'echo done' >backup.sh; echo 'echo done; exec tail -f /dev/null' >serve.sh; chmod +x backup.sh serve.sh",
        replacements={r'(token": |token=)3': r"\1'$token'"},
    ),
    Session(
        "docs/etcd-migration.md",
        {
            r"^annulus .* --follow": Note(typed="switch", after=VAULT_HAS_ONE_KEY),
            r"--from-snapshot": Note(before="annulus keyspaces delete vault --yes", after=VAULT_HAS_ONE_KEY),
            r"HOST\S+ snapshot": Note(before="unset ETCDCTL_ENDPOINTS; etcdctl --endpoints 127.0.0.1:7070 put mirrored yes"),
            r"make-mirror": endless(after="etcdctl --endpoints etcd-1:2379 get mirrored | grep yes"),
        },
        setup=f"store; {ETCD}",
        replacements={"HOST": "127.0.0.1"},
    ),
    Session(
        "README.md",
        {
            r"# hello": Note(output="hello"),
            r"^annulus scan": Note(output="session/7"),
            r"^annulus txn": Note(after=has("alice", "-30")),
            r"^annulus lock": Note(after=has("report", "done")),
            r"^annulus watch": endless("put session/7 alice"),
        },
    ),
    Session("docs/cli.md", setup="store; annulus put session/7 x --ttl 5m"),
    Session(
        "docs/clients.md",
        {r"^annulus lock": Note(output="done"), r"^annulus import": Note(before="annulus delete config/a", after=has("config/a", "1"))},
        setup="store; annulus put config/a 1; echo 'echo done' >backup.sh; chmod +x backup.sh",
    ),
    Session("docs/configuration.md", {r"^name:": Note(command="annulus node --config example --print-config", output="level: debug")}, ""),
    Session("docs/etcd.md", {r"etcdctl get": Note(output="hello")}),
    Session(
        "docs/files.md",
        {
            r"^consul": Note(command="""echo '[{"key": "app/db", "flags": 0, "value": "MQ=="}]' >app.json"""),
            r"import app.json$": Note(after=has("app/db", "1")),
            r"--strip-prefix": Note(after=has("shop/db", "2")),
            r"/etc/config": Note(after=has("config/db/url", "3")),
        },
        setup="store; export ETCDCTL_ENDPOINTS=127.0.0.1:7070; etcdctl put /app/db 2; mkdir -p config/db; printf 3 >config/db/url",
        replacements={"/etc/config": "config"},
    ),
    Session(
        "docs/incidents.md",
        {
            r"^annulus locks": Note(before=f"retry eval '{WAITERS} | grep waits'"),
            r"leases revoke": Note(before=f"lease=$({WAITERS} | awk '/holds/ {{ print $4 }}')", typed="y"),
            r"^annulus audit": Note(before="annulus put config/flags 1; annulus delete config/flags"),
        },
        setup="store; for _ in 1 2; do etcdctl --endpoints 127.0.0.1:7070 lock jobs/nightly >>lock.log 2>&1 & done",
        replacements={"shop": "default", r"revoke \w+": "revoke $lease", r"\b\w{16} .*|^2026\S+|deploy.*\)|node-2": "…"},
    ),
    Session(
        "docs/keys.md",
        {
            r"v1/batch": Note(before="annulus put b 2; annulus put c 3"),
            r"prefix=orders/": Note(before="moment=$(curl -X POST 127.0.0.1:7070/v1/moments -d '{\"keep_ms\": 60000}' | jq -r .id)"),
        },
        setup="store; annulus put session/7 alice --ttl 5m; annulus put orders/17 tea",
        replacements={r"(?<==)5f0c\w+": "'$moment'", r"(?<=/)5f0c\w+": "$moment"},
    ),
    Session(
        "docs/keyspaces.md",
        {
            r"keyspaces delete": Note(typed="patroni"),
            r"^annulus scan": Note(before="etcdctl --endpoints 127.0.0.1:7070 put /service/demo/leader a", output="/service/demo/leader a"),
            r"^annulus get": Note(before="retry annulus get /service/demo/leader --keyspace default --time '0s ago'", output="a"),
        },
        setup="store; annulus keyspaces create vault",
        replacements={"--keyspace patroni": "--keyspace default", "1h ago": "0s ago"},
        blocks=(1, 2, 3, 4),
    ),
    Session(
        "docs/keyspaces.md",
        {r"\Aspec:": Note(command="annulus access apply --name felix -f example")},
        setup="secure_store; openssl rand -hex 16 >patroni.password",
        blocks=(5, 6, 7),
    ),
    Session("docs/install.md", setup=""),
    Session("docs/monitoring.md", setup="secure_store"),
    Session("docs/security.md", {r"# 403": Note(status=1)}, setup="secure_store", blocks=(1, 2, 3)),
    Session(
        "docs/security.md",
        {
            r"^annulus node": endless(before="stop $NODE_1; cp certs/* .", after="annulus get a --endpoint node-1.example:7070"),
            r'"audit"': Note(
                before="curl --cacert ca.crt $ANNULUS_ENDPOINT/v1/kv/a -H 'Authorization: Bearer wrong'; retry grep rejected audit.log",
                command="cat audit.log",
            ),
        },
        setup="export ANNULUS_CLIENT_ADVERTISE=node-1.example:7070 ANNULUS_ADMIN_ADVERTISE=node-1.example:7170\n"
        "member 1; annulus init node-1.example --partitions 4 --open; annulus put a 1 --endpoint node-1.example:7070\n"
        "echo '{metadata: {name: orders}, spec: {subjects: [{user: alice}], allow: [{keys: orders/, can: [read]}]}}' >rules.yaml",
        replacements={"…": "$(options 1) --audit-log audit.log"},
        blocks=(4, 5, 6, 7),
    ),
    Session(
        "docs/sidecar.md",
        {
            r"^annulus sidecar": Note(after="curl --fail 127.0.0.1:7901/readyz"),
            r"/sidecar/locks": Note(output='…"job"…'),
            r"^kill": Note(after="[[ $(annulus locks) != *pod-1* ]] && ! kill -0 -- $JOB_1"),
            r"^curl -N": endless(
                '{"token": 1, "owner": "worker-1"}',
                before="annulus sidecar --listen 127.0.0.1:7900 --endpoint 127.0.0.1:7070 --owner pod-1 & retry curl 127.0.0.1:7900",
            ),
        },
        replacements={"%1": "-- $JOB_1"},
    ),
    Session("docs/transactions.md", {r"transfer-1": Note(after=has("account/b", "130")), r"^echo": Note(output="…70")}),
    Session(
        "docs/tutorial.md",
        {
            r"^kubectl delete pod": Note(command='kill "${!leader}"', after='annulus locks | grep dispatcher | grep -v "$leader"'),
            r"^kubectl annulus backups": Note(after="annulus backup create first"),
            r"^annulus scan": Note(before="annulus backup restore first --prefix orders/ --into orders/"),
        },
        setup="store; for pod in shop_{1,2,3}; do annulus elect dispatcher --owner $pod -- annulus watch orders/ & export $pod=$!; done\n"
        "retry eval 'annulus locks --waiters | grep \"waits 2\"'",
        replacements={"shop-…": "shop_…", "^first  demo .*": ""},
    ),
    Session(
        "docs/watches.md",
        {
            r"^annulus watch": endless("put config/colour", after=COLOUR),
            r"^curl -N": endless("event: put", after=COLOUR),
            r"^event: ": Note(command="curl '127.0.0.1:7070/v1/watch?prefix=config/&values=true'", after=COLOUR, is_endless=True),
            r"EventSource": endless("…config/colour…green…"),
        },
        replacements={"https://store.example.com": "http://127.0.0.1:7070", r"^id: .*": "id: …"},
    ),
    Session(
        PYTHON,
        {r"ResetEvent": endless("config/colour green"), r"\Afrom annulus import Client": Note(output="hello\n1\nreport/1 only…")},
        setup=f"store; {COLOUR}",
        replacements={r"config = copy$": r"\g<0>; print(*config, *config.values())"},
        blocks=(2, 3, 4, 5, 6, 7, 8),
    ),
    Session(
        JAVASCRIPT,
        {r"store.watch": endless("config/colour green"), r"^import": Note(output="hello\n1\nreport/1 only…")},
        setup=f"store; {COLOUR}",
        blocks=(3, 4, 5, 6, 7, 9),
    ),
    Session(
        GO,
        {r"store.Watch": endless("config/colour is green"), r"^package": Note(output="hello (version …)")},
        setup=f"store; {COLOUR}",
        blocks=(2, 3, 4, 5),
    ),
    Session("node/client/README.md", {r"greeting": Note(output="Some(…\nheld with token …")}, blocks=(2,)),
    Session(PYTHON, setup="secure_store_with_files", blocks=(9,)),
    Session(JAVASCRIPT, setup="secure_store_with_files", blocks=(8,)),
    Session(GO, setup="secure_store_with_files", blocks=(6,)),
    Session("node/client/README.md", setup="secure_store_with_files", blocks=(3,)),
]
