"""Lists the mutants of the storage, the replica, the v2 store, the lessor and self-repair.

A mutant is a deliberate bug. `caught(bug, *checks)` names the checks that must detect it, of which
a test runs the first: `unit` runs a unit test, `members`, `lease_faults` and `mistakes` simulate
whole members and name the properties that may fail, and `campaign` injects a fault into real
processes.
"""

from tests.simulated.verification.mutation.builders import (
    campaign,
    caught,
    lease_faults,
    lost_renewals,
    members,
    mistakes,
    stale_reads,
    unit,
)
from tests.simulated.verification.mutation.faults import (
    leases,
    member,
    node,
    repair,
    starts,
    storage,
    store,
)

LOG = "_storage/test_log.py"
CRASHES = "_storage/test_crash_consistency.py"
REPLAY = f"{CRASHES}::test_the_log_can_be_replayed_after_every_transaction"
WAITING = "_replica/test_waiting.py"

_COMPACTIONS = (
    "size=1,budget_percent=50,history_bytes=0,checked_commits=200,request_ms=8,v3_keys,compactions"
)

STORAGE = (
    caught(
        storage.commit_without_sync,
        unit("_storage/test_database.py::test_settings_are_in_force"),
        members("size=1,power_cut,v3_keys", "intact_data_is_kept", "state_machine_safety"),
    ),
    caught(
        storage.commit_at_the_next_write,
        unit("_storage/test_database.py::test_a_checkpoint_loses_nothing"),
    ),
    caught(
        storage.continue_after_a_failed_write,
        unit("_storage/test_crash.py::test_a_write_that_fails_for_another_reason_is_final"),
    ),
    caught(
        storage.lose_the_last_row,
        unit(f"{LOG}::test_entries_and_hard_state_survive_a_restart"),
    ),
    caught(
        storage.lose_the_hard_state,
        unit(f"{LOG}::test_entries_and_hard_state_survive_a_restart"),
    ),
    caught(
        storage.keep_the_conflicting_suffix, unit(f"{LOG}::test_a_conflicting_suffix_is_replaced")
    ),
    caught(storage.cut_whole_rows, unit(f"{LOG}::test_a_conflicting_suffix_is_replaced")),
    caught(
        storage.replace_what_is_committed,
        unit(f"{LOG}::test_an_append_that_would_break_the_log_is_rejected"),
    ),
    caught(
        storage.trust_rows_unchecked,
        unit(
            "_storage/test_damage.py"
            "::test_a_flipped_bit_in_the_database_is_rejected_or_does_not_matter"
        ),
    ),
    caught(
        storage.trust_the_hard_state_unchecked,
        unit("_storage/test_opening.py::test_a_damaged_database_is_rejected"),
    ),
    caught(
        storage.trust_chunks_unchecked,
        unit(
            "_storage/test_damage.py"
            "::test_a_flipped_bit_in_the_database_is_rejected_or_does_not_matter"
        ),
    ),
    caught(
        storage.compact_what_is_in_no_snapshot,
        unit(f"{LOG}::test_entries_beyond_the_snapshot_are_not_compacted"),
    ),
    caught(
        storage.install_beside_the_old_log,
        unit(
            "_storage/test_snapshots.py"
            "::test_an_installed_snapshot_replaces_a_log_that_lacks_its_end"
        ),
    ),
    caught(
        storage.count_an_unfinished_snapshot,
        unit(
            "_storage/test_snapshots.py::test_an_unfinished_snapshot_is_discarded_at_the_next_open"
        ),
    ),
    caught(
        storage.take_received_chunks_in_any_order,
        unit("_storage/test_snapshots.py::test_chunks_out_of_order_are_rejected"),
    ),
    caught(
        storage.delete_a_shared_value_with_its_first_owner,
        unit(
            "_storage/test_values.py::test_a_value_is_written_once_and_deleted_with_its_last_owner"
        ),
        unit(REPLAY),
    ),
    caught(storage.offer_the_values_of_truncated_entries, unit(REPLAY)),
    caught(
        storage.delete_a_tombstone_first,
        unit(REPLAY),
        members(_COMPACTIONS, "stored_state_is_exact"),
    ),
)

NODE = (
    caught(
        node.respond_before_the_write,
        members("v2_keys", "durability_order"),
        members("size=1,v2_keys", "committed_by_quorum"),
    ),
    caught(node.send_before_the_write, members("v2_keys", "durability_order")),
    caught(
        node.ignore_storage_errors,
        members("failing_disk", "committed_by_quorum", "write_errors_are_final"),
        unit("_replica/cycle/test_ready.py::test_no_request_completes_after_a_storage_failure"),
    ),
    caught(
        node.apply_what_is_only_written,
        members("isolate_leader,v2_keys", "committed_by_quorum"),
    ),
    caught(
        node.write_rows_ahead_of_the_log,
        members("snapshot_count=10,slow_disk,v3_keys", "rows_follow_the_log"),
    ),
    caught(
        node.report_a_rejected_command_as_success,
        unit("_replica/cycle/test_ready.py::test_the_outcome_of_a_rejected_command_is_its_error"),
    ),
    caught(
        node.count_a_change_of_members_twice,
        unit("_statemachine/test_members.py::test_each_change_uses_as_many_indexes_as_in_etcd"),
    ),
    caught(
        node.read_before_it_is_applied,
        members("slow_disk,partition,v3_keys,compactions", "linearizable"),
        unit(f"{WAITING}::test_a_batch_is_served_once_its_index_is_applied"),
    ),
    caught(
        node.read_with_an_older_confirmation,
        members(
            "fault_ms=200,request_ms=5,keys=3,late_connections,v3_keys,steady_reads", "linearizable"
        ),
    ),
    caught(
        node.restart_read_ids_at_zero,
        stale_reads("restart_with_late_requests"),
        unit(f"{WAITING}::test_a_batch_is_requested_again_until_it_is_confirmed"),
    ),
    caught(
        node.restart_request_ids_at_zero,
        # With a KeyError, an old entry has answered a request that is still queued.
        members("kill,v2_keys", "output_correct", "state_machine_safety", "KeyError"),
        unit(f"{WAITING}::test_request_numbers_differ_between_members_and_runs"),
    ),
    caught(
        node.respond_to_the_oldest_request,
        members(
            "fault_ms=1500,isolate_leader,v2_keys",
            "linearizable",
            "output_correct",
            "acknowledged_writes_kept",
            # With these, the request has got the outcome of another kind of request.
            "TypeError",
            "AttributeError",
        ),
    ),
    caught(
        node.propose_timed_out_requests,
        unit(f"{WAITING}::test_a_timed_out_proposal_is_not_sent_later"),
    ),
    caught(
        node.propose_again_what_was_sent,
        unit("_replica/test_clusters.py::test_all_members_accept_writes_and_converge"),
    ),
    caught(
        node.expire_by_the_local_clock,
        members(
            "wall_clock_jump,v2_keys", "watch_complete", "state_machine_safety", "output_correct"
        ),
    ),
    caught(
        node.expire_on_every_member,
        members(
            "wall_clock_jump,v2_keys",
            "output_correct",
            "state_machine_safety",
            "writes_apply_at_most_once",  # The model applies a write to each diverged tree.
        ),
    ),
)

STORE = (
    caught(
        store.find_events_after_the_index_only,
        members("v2_watches,v2_keys", "watch_complete"),
        unit(
            "_statemachine/v2/test_watch_history.py"
            "::test_the_removal_of_a_directory_matches_any_path_in_it"
        ),
    ),
    caught(
        store.keep_no_history_in_a_snapshot,
        unit("_statemachine/v2/test_snapshot.py::test_a_restored_store_equals_the_original"),
    ),
    caught(
        store.skip_watchers_after_a_snapshot,
        unit(
            "_statemachine/v2/test_snapshot.py::test_watchers_receive_missed_events_after_a_restore"
        ),
    ),
    caught(
        store.forget_events_early,
        unit("_statemachine/v2/test_watch_history.py::test_history_holds_the_last_thousand_events"),
    ),
    caught(
        store.notify_one_shot_watchers_again,
        unit(
            "_statemachine/v2/test_watch_live.py"
            "::test_one_shot_watchers_on_below_and_above_a_deleted_directory_get_one_event"
        ),
    ),
    caught(
        store.notify_watchers_of_refreshes,
        unit(
            "_statemachine/v2/test_refresh.py::test_a_refresh_increments_the_index_but_notifies_no_watcher"
        ),
    ),
    caught(
        store.use_an_index_for_a_rejection,
        unit(
            "_statemachine/v2/test_checks.py::test_a_rejected_operation_reports_its_cause_and_changes_nothing"
        ),
    ),
    caught(
        store.swap_without_comparing,
        unit(
            "_statemachine/v2/test_checks.py::test_a_rejected_operation_reports_its_cause_and_changes_nothing"
        ),
    ),
    caught(
        store.expire_what_is_not_due,
        unit("_statemachine/v2/test_ttl.py::test_a_node_expires_at_the_cutoff_and_not_before"),
    ),
    caught(
        store.expire_ties_in_order_of_writing,
        unit(
            "_statemachine/v2/test_ttl.py::test_nodes_expire_by_time_then_path_with_one_index_each"
        ),
    ),
    caught(
        store.dump_concurrent_writes,
        unit(
            "_statemachine/v2/test_snapshot.py::test_writes_between_chunks_do_not_reach_the_snapshot"
        ),
    ),
    caught(
        store.execute_duplicate_requests,
        members("slow_network,vard_requests", "vard_once"),
        unit("_statemachine/test_vard_sessions.py::test_a_repeated_request_is_applied_once"),
    ),
    caught(
        store.keep_no_clients_in_a_snapshot,
        members("snapshot_count=8,kill,vard_requests", "state_machine_safety"),
        unit("_statemachine/test_vard_sessions.py::test_the_client_cache_survives_a_snapshot"),
    ),
    caught(
        store.keep_counting_evicted_clients,
        unit(
            "_statemachine/test_vard_sessions.py::test_large_outputs_evict_others_but_never_the_newest"
        ),
    ),
)

LESSOR = "_api/v3/leases/test_lessor.py"

LEASES = (
    caught(
        leases.revoke_after_a_pause,
        lease_faults("pause_leader", "lease_lives", "lock_held_once"),
        campaign(leases.revoke_after_a_pause, "pause-leader"),
    ),
    caught(
        leases.renew_without_a_quorum,
        lost_renewals("fault_ms=500,transfer_with_late_replies"),
        unit(f"{LESSOR}::test_a_deposed_leader_neither_confirms_nor_revokes"),
        lease_faults(
            "hang_leader_disk", "revoked_lease_stays_revoked", "lease_lives", "lock_held_once"
        ),
        campaign(leases.renew_without_a_quorum, "hang-leader-disk"),
    ),
    caught(
        leases.age_leases_during_a_stall,
        unit(f"{LESSOR}::test_a_pause_without_an_election_does_not_count_against_leases"),
    ),
    caught(
        leases.overlook_unapplied_revocations,
        lost_renewals("fault_ms=500,late_connections"),
        unit(f"{LESSOR}::test_unapplied_grants_and_revocations_hold_back_only_their_own_leases"),
        unit(f"{LESSOR}::test_expiry_spares_a_new_lease_with_the_same_id"),
    ),
    caught(
        leases.renew_only_after_the_apply,
        unit(f"{LESSOR}::test_unapplied_grants_and_revocations_hold_back_only_their_own_leases"),
    ),
)

_SNAPSHOTS = "snapshot_count=8,catch_up_entries=1,append_bytes=100"

MEMBER = (
    caught(
        member.continue_after_a_failed_cycle,
        members("failing_disk", "liveness", "write_errors_are_final"),
    ),
    caught(
        member.read_without_confirmation,
        members("v3_keys,compactions", "linearizable", "acknowledged_writes_kept"),
    ),
    caught(
        member.snapshot_later_than_its_index,
        members(
            f"{_SNAPSHOTS},slow_disk,kill,v2_keys",
            "state_machine_safety",
            "writes_apply_at_most_once",
        ),
    ),
    caught(
        member.skip_v2_watchers_after_a_snapshot,
        members(f"{_SNAPSHOTS},full_disk,v2_watches,v2_keys", "watch_complete", "liveness"),
    ),
    caught(
        member.skip_v3_watchers_after_a_snapshot,
        members(
            f"{_SNAPSHOTS},full_disk,v3_watches,v3_keys",
            "watch_complete",
            "bounded_work",
            "liveness",
            "StorageError",  # A watcher that catches up has read the replaced store.
        ),
    ),
    caught(
        member.expire_a_second_early,
        members("v2_keys", "nothing_expires_early", "state_machine_safety"),
    ),
    caught(member.expire_depending_on_member_id, members("v2_keys", "state_machine_safety")),
    caught(member.respond_twice, unit(f"{WAITING}::test_pop_removes_a_pending_proposal")),
    caught(member.never_time_out, members("isolate_leader,v2_keys", "liveness")),
    caught(
        member.number_requests_by_the_date,
        unit(
            "_replica/cycle/test_ready.py"
            "::test_request_numbers_differ_after_a_restart_with_the_same_date"
        ),
    ),
    caught(
        member.report_not_leader_for_undecided_requests,
        unit(
            "_api/vard/test_requests.py::test_a_request_that_survives_a_leader_change_is_applied_once"
        ),
    ),
)

_PROMOTED = ("roles_agree", "liveness")
_MIXED = ("histories_never_mix", "intact_data_is_kept", "state_machine_safety", "liveness")

REPAIR = (
    caught(
        repair.rejoin_under_the_old_id, mistakes("auto_rejoin=1,wipe_disk", "lost_data_never_votes")
    ),
    caught(
        repair.forget_replacements_of_other_leaders,
        mistakes("auto_rejoin=1,wipe_disk,kill_leaders", "liveness"),
    ),
    caught(
        repair.count_delivered_entries_as_applied,
        members(
            "size=1,budget_percent=100,slice_ms=4,add_absent_learners,bulk_writes",
            *_PROMOTED,
        ),
    ),
    caught(
        repair.accept_any_history,
        mistakes("boot_without_disks", *_MIXED),
    ),
    caught(
        repair.join_only_under_a_leader,
        mistakes("auto_rejoin=1,lose_most_disks", "liveness"),
    ),
    caught(
        repair.forget_the_verdict,
        mistakes(
            "auto_rejoin=0,remedy_ms=6000,fault_ms=2000,return_old_disk,kill_all", "verdicts_hold"
        ),
    ),
    caught(
        repair.replace_a_member_for_any_sender,
        mistakes("auto_rejoin=1,start_duplicate,kill", "intact_data_is_kept"),
    ),
)

STARTS = (
    caught(
        starts.assume_that_committed_entries_match,
        mistakes(
            "catch_up_entries=5000,revert_disks",
            "writes_apply_at_most_once",
            "state_machine_safety",
            "liveness",
        ),
    ),
    caught(
        starts.force_at_every_start,
        mistakes("size=1,flags_stay=1,force_new_cluster,kill", "one_time_flags_act_once"),
    ),
    caught(
        starts.found_a_cluster_beside_backups,
        mistakes("backup_minutes=1,lose_all_disks", "no_empty_start_beside_backups"),
    ),
    caught(
        starts.write_to_deleted_files,
        mistakes("size=1,delete_open_files", "acknowledged_writes_kept"),
    ),
    caught(
        starts.ignore_logins_while_catching_up,
        mistakes("kill,accounts,v3_keys", "output_correct"),
    ),
)

MEMBER_MUTANTS = (*STORAGE, *NODE, *STORE, *LEASES, *MEMBER, *REPAIR, *STARTS)
