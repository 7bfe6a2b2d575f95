//! The tests of the gate. All use the build of `cargo test`.

use super::defaults::{CHECK, CLIENT, ETCD, GO, JAVASCRIPT, KSTATUS, PROGRAM, PYTHON, WITHOUT_CGO};
use crate::lanes::Lane;
use crate::step::When::{Always, Changed, OwnChange};
use crate::step::{Kind, Step, When};

const KUBERNETES: When = Changed(&["operator", "crds", "charts", "tests/kubernetes/cluster"]);
/// Programs that use a store.
const STORE: When = Changed(&["node", "tests/clients", "Cargo.lock"]);

pub(super) const STEPS: &[Step] = &[
    // The README's second command.
    Step {
        name: "test",
        when: Always,
        command: "cargo test --no-fail-fast",
        kind: Kind::Tests,
        lane: Lane::First,
        ..CHECK
    },
    // One test with real processes for each feature that `tests/processes/smoke` lacks.
    Step {
        name: "features",
        when: Always,
        command: "cargo test --test processes -- --test-threads 3 --exact \
                  backups::archive::any_archived_point_can_be_restored \
                  backups::keyspaces::a_store_with_other_partitions_gets_all_keyspaces \
                  backups::moments::a_moment_keeps_its_keys_while_they_change_and_members_restart \
                  damage::copies::the_writes_that_an_old_volume_has_lost_are_reported_and_kept \
                  damage::repairs::a_check_finds_damage_that_no_client_reads_on_two_members_at_once \
                  dev::commands::a_job_runs_once_although_several_machines_start_it \
                  dev::faults::killing_all_processes_loses_no_acknowledged_write \
                  etcd_watches::faults::watches_get_each_revision_once_while_members_are_killed_in_turn \
                  etcd_watches::locks::a_lock_protects_a_counter_across_members \
                  incidents::audit::every_way_to_change_a_key_is_audited_and_survives_a_restart \
                  incidents::quotas::a_full_quota_rejects_only_growth_also_after_members_fail \
                  keyspaces::access::certificates_and_passwords_select_the_keyspace_until_they_are_revoked \
                  keyspaces::commands::keyspaces_are_created_changed_listed_and_deleted \
                  ring::command_line::commands_change_members_and_the_plan_explains_waits \
                  security::credentials::the_peer_port_accepts_only_certificates_of_members \
                  security::isolation::responses_are_the_same_with_and_without_another_team \
                  security::routes::every_route_allows_only_its_rights \
                  sidecar::api::a_sidecar_returns_the_same_responses_as_a_member \
                  standby::manual::the_procedure_for_a_disaster_works \
                  standby::manual::the_procedure_for_a_move_changes_the_number_of_partitions",
        lane: Lane::WholeForeground,
        ..PROGRAM
    },
    Step {
        name: "scenarios",
        when: Always,
        command: "python3 run_parallel.py",
        folder: "tests/clients/scenarios",
        ..CLIENT
    },
    Step { name: "python", when: STORE, command: "python3 -m unittest", folder: PYTHON, ..CLIENT },
    Step { name: "javascript", when: STORE, command: "node --test", folder: JAVASCRIPT, ..CLIENT },
    // Without the result cache, because the tests depend on the stores that they start.
    Step { name: "go", when: STORE, command: "go test -count=1 ./...", folder: GO, ..CLIENT },
    Step {
        name: "examples",
        when: Changed(&["node", "crds", "charts", "tests/upgrade", "tests/clients", "Cargo.lock"]),
        command: "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc python3 -m unittest",
        folder: "tests/upgrade/examples",
        ..CLIENT
    },
    Step {
        name: "etcd",
        when: STORE,
        command: "go test -count=1 -run=Random ./oracle",
        environment: &[WITHOUT_CGO, ("ANNULUS_SEEDS", "1")],
        ..ETCD
    },
    Step {
        name: "console",
        when: STORE,
        // Chromium cancels its requests when a network interface changes, so it gets its own network.
        command: "unshare --map-root-user --net python3 isolated.py test_console_page",
        folder: "tests/clients/browser",
        ..CLIENT
    },
    Step { name: "charts", when: Changed(&["charts", "crds"]), command: "cargo test --test charts", ..PROGRAM },
    Step {
        name: "kstatus",
        when: OwnChange(&[KSTATUS]),
        command: "go test -count=1 -vet=all ./...",
        folder: KSTATUS,
        ..CHECK
    },
    // Every planted bug, further seeds, and the check that a run is deterministic.
    Step { name: "seeds", when: Always, command: "cargo test --test seeds -- planted_bugs same_trace", ..PROGRAM },
    Step { name: "kind/programs", when: KUBERNETES, command: ".ci/kubernetes prepare", ..CHECK },
    Step { name: "kind/life", when: KUBERNETES, command: ".ci/kubernetes life::", lane: Lane::Last, ..CLIENT },
];
