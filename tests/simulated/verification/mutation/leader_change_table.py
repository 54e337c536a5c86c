"""Lists the mutants of reads and leases that show only at a leader change or with late messages.

Many seeds of each profile catch its mutant, so a change that shifts the schedules leaves it caught.
The mutants that have only a unit test need a situation that the simulation has not reached.
"""

from tests.simulated.verification.mutation.builders import (
    caught,
    core,
    lost_renewals,
    stale_reads,
    unit,
)
from tests.simulated.verification.mutation.faults import leases, reads

_TRANSFER = "transfer_with_late_replies"

READS = (
    caught(reads.postpone_no_read, stale_reads("outdate_leader,changing_latency")),
    caught(reads.take_any_requester_for_a_quorum, stale_reads(f"size=5,{_TRANSFER}")),
    caught(reads.confirm_reads_by_one_follower, stale_reads(f"size=5,{_TRANSFER}")),
    caught(reads.read_in_an_unconfirmed_round, stale_reads(_TRANSFER)),
    caught(reads.confirm_the_next_round_too, stale_reads(_TRANSFER)),
    caught(reads.take_a_late_reply_for_the_latest_round, stale_reads(_TRANSFER)),
    caught(reads.confirm_rounds_that_were_only_sent, stale_reads(_TRANSFER)),
    caught(reads.read_at_the_own_commit_index, stale_reads("late_connections")),
    caught(reads.read_at_the_end_of_the_own_log, core("partition", "linearizable_reads")),
    caught(reads.read_one_entry_early, stale_reads("late_connections")),
    caught(reads.read_once_it_is_confirmed, stale_reads("late_connections")),
    caught(reads.confirm_the_newest_batch, stale_reads("late_connections")),
    caught(
        reads.read_what_is_only_committed, stale_reads("budget_percent=100,slice_ms=4,bulk_writes")
    ),
    caught(
        reads.serve_reads_that_time_out, stale_reads("request_ms=150,fault_ms=1000,long_partition")
    ),
    caught(
        reads.release_postponed_reads_without_a_round,
        core("partition", "linearizable_reads"),
        unit("raft/test_reads.py::test_a_new_leader_waits_until_its_own_entry_is_committed"),
    ),
    caught(
        reads.keep_the_reads_of_an_earlier_term,
        core("partition", "linearizable_reads"),
        unit("raft/test_reads.py::test_a_read_is_not_confirmed_in_a_later_term_of_its_leader"),
    ),
)

LEASES = (
    caught(leases.renew_in_a_later_term, lost_renewals(f"fault_ms=500,{_TRANSFER}")),
    caught(leases.forward_an_expiry, lost_renewals(f"fault_ms=1000,{_TRANSFER}")),
    caught(leases.give_no_ttl_at_an_election, lost_renewals("transfer_and_back")),
    caught(
        leases.keep_the_deadlines_of_an_earlier_term,
        lost_renewals("fault_ms=1500,transfer_and_back"),
    ),
    caught(
        leases.renew_without_clearing_the_checkpoint,
        lost_renewals("fault_ms=1500,transfer_and_back"),
    ),
    caught(
        leases.overlook_checkpoints_of_earlier_terms,
        lost_renewals("fault_ms=1500,transfer_and_back"),
    ),
    caught(
        leases.renew_before_the_checkpoint_is_cleared,
        lost_renewals("burst=16,fault_ms=1500,outdate_leader"),
    ),
    caught(
        leases.time_leases_before_earlier_terms_are_applied,
        unit(
            "_api/v3/leases/test_lease_checkpoints.py"
            "::test_a_restarted_leader_ignores_a_checkpoint_that_its_log_has_cleared"
        ),
    ),
    caught(
        leases.renew_after_a_timeout,
        unit(
            "_api/v3/leases/test_lessor.py::test_a_leader_renews_nothing_if_its_quorum_round_times_out"
        ),
    ),
)

LEADER_CHANGE_MUTANTS = (*READS, *LEASES)
