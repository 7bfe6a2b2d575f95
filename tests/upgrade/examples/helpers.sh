# shellcheck shell=bash
# Functions for the commands in example_notes.py. example_session.py sets the variables, and limits the time of each command.

kubectl() { python3 "$CHECKOUT/tests/upgrade/examples/kubectl_stand_in.py" "$@"; }

retry() { until "$@"; do sleep 0.1; done; }

# Starts a store, and returns when it is ready.
store() { # OPTION…
    local log
    log=$(mktemp -p . store-XXX.log)
    annulus dev --data "${log%.log}" "$@" >"$log" 2>&1 &
    retry grep -q 'Ctrl-C' "$log"
}

# Starts a store with TLS, and runs the `export` line that it prints.
secure_store() {
    store --tls
    eval "$(grep -h 'export ANNULUS_' store-*.log)"
}

# Also creates the files that the examples of the libraries name.
secure_store_with_files() {
    secure_store
    mkdir certs
    tee ca.crt >certs/ca.crt <"$ANNULUS_CA"
    tee token >alice.token <"$ANNULUS_TOKEN_FILE"
}

# Prints the options of the member at 10.0.0.NUMBER.
options() { # NUMBER
    echo "--name node-$1 --data node-$1 --client-listen 10.0.0.$1:7070 --admin-listen 10.0.0.$1:7170 --peer-listen 10.0.0.$1:7270"
}

# Starts that member, and puts its process id into NODE_NUMBER.
member() { # NUMBER OPTION…
    # shellcheck disable=SC2046 # The options are separate words.
    annulus node $(options "$1") "${@:2}" >>"node-$1.log" 2>&1 &
    export "NODE_$1=$!"
}

# Returns when the processes have released their ports and files.
stop() { # PROCESS…
    kill -KILL -- "$@"
    while kill -0 -- "$@" 2>/dev/null; do sleep 0.1; done
}

# The following functions complete the fragment in the file `example` to a program, and run it. The last put checks the credentials
# of a fragment that only creates a client.

run_python() {
    printf '%s\n' 'from annulus import Client' 'store = Client("127.0.0.1:7070")' "$(<example)" >example.py
    grep -q '^with Client' example || echo 'store.put("end", "")' >>example.py
    PYTHONPATH=$CHECKOUT/node/clients/python python3 -u example.py
}

run_js() {
    mkdir -p node_modules
    ln -sfn "$CHECKOUT/node/clients/javascript" node_modules/annulus-client
    if grep -q '^import ' example; then cat example; else
        printf '%s\n' "import { Client, isOutcomeUnknown } from 'annulus-client';" "const store = new Client('127.0.0.1:7070');" \
            "{ $(<example)" "await store.put('end', ''); }"
    fi >example.mjs
    node --experimental-eventsource example.mjs
}

run_go() {
    printf '%s\n' 'module example' 'go 1.27' 'require annulus.dev/client v0.0.0' "replace annulus.dev/client => $CHECKOUT/node/clients/go" >go.mod
    if grep -q '^package ' example; then cat example; else cat <<GO; fi >example.go
package main
import ("context"; "fmt"; "log"; "time"; annulus "annulus.dev/client")
var _, _, ctx, text = fmt.Println, time.Second, context.Background(), []byte("text")
func main() { if err := run(annulus.New("127.0.0.1:7070")); err != nil { log.Fatal(err) } }
func run(store *annulus.Client, err error) error {{
$(<example)
if err == nil { _, err = store.Put(ctx, "end", nil) }
return err
}}
GO
    GOPROXY=off go run -ldflags=-s example.go
}

# Lines that start with "# " are hidden in the documentation of a crate.
run_rust() {
    cat >example.rs <<RUST
fn main() -> Result<(), annulus_client::Error> {
tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
$(grep -v '^# ' example)
client.put("end", "").await?;
Ok(())
})}
RUST
    rustc --edition 2024 -C strip=debuginfo "@$RUSTC_ARGUMENTS" -o program example.rs
    ./program
}
