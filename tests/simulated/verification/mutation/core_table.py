"""Lists the mutants of the Raft core. A test runs the first check of each, usually the fastest."""

from tests.simulated.verification.mutation.builders import caught, core, model, stale_reads, unit
from tests.simulated.verification.mutation.faults import (
    durability,
    elections,
    membership,
    reads,
    replication,
    snapshots,
)

MEMBERSHIP = "raft/test_membership.py"

ELECTIONS = (
    caught(
        elections.vote_twice,
        model("election", "votes_correct"),
        core("crashy", "votes_correct", "durability_order"),
        model("batching", "votes_correct"),
    ),
    caught(
        elections.vote_for_shorter_log,
        core("partition", "leader_completeness"),
        model("election", "leader_completeness"),
    ),
    caught(elections.vote_by_length, core("crashy", "leader_completeness")),
    caught(
        elections.forget_vote, model("election", "durability"), core("calm", "durability_order")
    ),
    caught(
        elections.forget_term, model("election", "durability"), core("calm", "durability_order")
    ),
    caught(
        elections.forget_vote_on_restart,
        model("election", "votes_correct"),
        core("crashy", "votes_correct"),
    ),
    caught(elections.forget_vote_within_a_term, core("lossy", "durability_order")),
    caught(
        elections.count_minority,
        core("membership", "one_leader_per_term", "leader_completeness"),
    ),
    caught(
        elections.count_rejections,
        model("election", "one_leader_per_term"),
        core("lossy", "leader_completeness"),
    ),
    caught(
        elections.count_old_votes, unit("raft/test_election.py::test_replies_that_do_not_count")
    ),
    caught(
        elections.count_pre_votes,
        model("pre-vote", "one_leader_per_term"),
        core("calm", "one_leader_per_term"),
    ),
    caught(elections.pre_vote_takes_the_vote, core("calm", "votes_correct")),
    caught(elections.pre_vote_raises_the_term, core("lossy", "liveness")),
    caught(
        elections.campaign_in_the_same_term,
        model("election", "votes_correct"),
        core("lossy", "votes_correct"),
    ),
    caught(elections.obey_old_leaders, model("replication", "committed_by_quorum")),
    caught(elections.no_lease, core("membership", "liveness")),
    caught(
        elections.lead_without_a_quorum,
        unit(f"{MEMBERSHIP}::test_a_leader_without_a_quorum_steps_down"),
    ),
)

DURABILITY = (
    caught(
        durability.send_before_write,
        model("election", "durability"),
        core("calm", "durability_order"),
    ),
    caught(durability.lead_before_term_is_durable, core("membership", "durability_order")),
    caught(
        durability.write_only_the_last_entry,
        core("calm", "entries_contiguous"),
        model("batching", "durability"),
    ),
    caught(
        durability.lose_the_last_entry_on_restart,
        model("crash", "durability"),
        core("crashy", "leader_completeness"),
    ),
    caught(
        durability.commit_all_on_restart,
        model("crash", "state_machine_safety"),
        core("snapshot", "leader_completeness", "state_machine_safety"),
    ),
    caught(
        durability.apply_nothing_again_on_restart,
        core("membership", "state_machine_safety"),
        model("crash", "applied_entries_monotonic"),
    ),
    caught(
        durability.count_received_entries,
        model("slow-write", "committed_by_quorum"),
        core("slow-disks", "committed_by_quorum"),
    ),
    caught(durability.take_replaced_entries_for_written, model("replaced-write", "durability")),
    caught(
        durability.send_during_a_write,
        model("slow-vote", "durability"),
        core("slow-disks", "durability_order"),
    ),
    caught(durability.acknowledge_during_an_installation, model("slow-snapshot", "durability")),
    caught(durability.acknowledge_before_the_term, model("slow-read", "durability")),
)

REPLICATION = (
    caught(replication.commit_by_counting, core("lossy", "commits_own_term_only")),
    caught(
        replication.commit_with_a_minority,
        core("calm", "committed_by_quorum"),
        model("replication", "committed_by_quorum"),
    ),
    caught(
        replication.count_itself_before_the_write,
        core("membership", "committed_by_quorum", "durability_order"),
    ),
    caught(
        replication.count_what_was_sent,
        model("replication", "committed_by_quorum"),
        model("held-back", "committed_by_quorum"),
        core("calm", "committed_by_quorum"),
    ),
    caught(
        replication.count_rejected_entries,
        core("lossy", "committed_by_quorum", "liveness"),
        model("snapshot", "committed_by_quorum"),
    ),
    caught(
        replication.acknowledge_all_that_is_there,
        core("lossy", "committed_by_quorum", "liveness"),
    ),
    caught(replication.truncate_always, core("lossy", "durability_order", "committed_by_quorum")),
    caught(
        replication.heartbeats_truncate,
        core("lossy", "durability_order", "leader_completeness", "liveness", "AssertionError"),
    ),
    caught(
        replication.replace_committed_entries,
        core("calm", "commit_index_monotonic"),
        model("replication", "commit_index_monotonic"),
    ),
    caught(replication.commit_past_match, core("partition", "state_machine_safety")),
    caught(
        replication.commit_index_goes_back,
        core("calm", "commit_index_monotonic"),
        model("forwarding", "commit_index_monotonic"),
    ),
    caught(
        replication.skip_previous_check, core("partition", "log_matching", "state_machine_safety")
    ),
    caught(
        replication.keep_conflicting_entries,
        model("replication", "committed_by_quorum"),
        core("lossy", "committed_by_quorum", "liveness"),
    ),
    caught(replication.ignore_rejections, core("partition", "liveness")),
    caught(replication.step_back_below_one, core("crashy", "KeyError")),
    caught(
        replication.apply_twice,
        core("calm", "applied_entries_monotonic"),
        model("replication", "applied_entries_monotonic"),
    ),
    caught(
        replication.apply_before_commit,
        core("calm", "state_machine_safety"),
        model("replication", "commit_index_in_log"),
    ),
)

READS = (
    caught(
        reads.read_without_round,
        model("reads", "linearizable_reads"),
        core("crashy", "linearizable_reads"),
        stale_reads("transfer_with_late_replies"),
    ),
    caught(reads.read_before_own_commit, core("snapshot", "linearizable_reads")),
    caught(
        reads.read_confirmed_by_any_request,
        unit("raft/test_reads.py::test_any_other_request_of_a_follower_needs_a_round"),
    ),
    caught(
        reads.read_in_an_earlier_round,
        stale_reads("transfer_with_late_replies"),
        unit("raft/test_reads.py::test_a_round_sent_before_a_read_does_not_confirm_it"),
    ),
    caught(reads.read_with_one_acknowledgement_too_few, model("reads", "linearizable_reads")),
    caught(
        reads.read_at_the_wrong_index,
        core("lossy", "linearizable_reads"),
        model("reads", "linearizable_reads"),
    ),
)

MEMBERSHIP_CHANGES = (
    caught(
        membership.count_learners,
        model("learner", "committed_by_quorum"),
        core("membership", "committed_by_quorum"),
    ),
    caught(
        membership.change_at_any_time,
        core("membership", "liveness", "leader_completeness"),
    ),
    caught(membership.change_before_own_commit, model("two-changes", "leader_completeness")),
    caught(
        membership.change_several_servers,
        core("membership", "leader_completeness", "state_machine_safety"),
    ),
    caught(
        membership.change_when_committed,
        model("removal", "committed_by_quorum"),
        core("membership", "committed_by_quorum"),
    ),
    caught(
        membership.commit_with_the_old_configuration,
        model("removal", "committed_by_quorum"),
        core("chaos", "committed_by_quorum"),
    ),
    caught(
        membership.keep_a_change_that_was_cut_off,
        unit("raft/test_log.py::test_truncating_a_configuration_entry_restores_the_previous_one"),
    ),
    caught(membership.removed_leader_never_campaigns, core("membership", "liveness")),
    caught(membership.removed_leader_leads_on, core("membership", "liveness")),
    caught(
        membership.transfer_without_the_lock,
        unit(f"{MEMBERSHIP}::test_a_transfer_blocks_proposals_until_it_times_out"),
    ),
    caught(
        membership.transfer_to_one_that_lags,
        unit(f"{MEMBERSHIP}::test_a_target_that_lags_behind_catches_up_first"),
    ),
    caught(
        membership.successor_skips_the_election,
        model("transfer", "leader_completeness"),
    ),
)

SNAPSHOTS = (
    caught(
        snapshots.take_chunks_in_any_order,
        core("snapshot", "AssertionError", "CorruptSnapshot"),
    ),
    caught(
        snapshots.snapshot_with_the_wrong_term, core("snapshot", "AssertionError", "log_matching")
    ),
    caught(
        snapshots.snapshot_with_the_latest_configuration,
        unit("raft/test_snapshots.py::test_a_snapshot_has_the_configuration_of_its_position"),
    ),
    caught(snapshots.install_without_truncating, model("snapshot", "commit_index_in_log")),
    caught(snapshots.install_what_is_old, core("snapshot", "commit_index_monotonic")),
    caught(
        snapshots.forget_more_than_the_snapshot_holds,
        core("snapshot", "applied_entries_monotonic", "durability_order", "liveness"),
    ),
    caught(snapshots.append_after_the_compaction, core("snapshot", "liveness")),
)

CORE_MUTANTS = (*ELECTIONS, *DURABILITY, *REPLICATION, *READS, *MEMBERSHIP_CHANGES, *SNAPSHOTS)
