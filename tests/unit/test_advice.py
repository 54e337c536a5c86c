"""Advice is code: each recovery that a member's log or a finding recommends has a test."""

import ast
import re
import tomllib
from pathlib import Path

import vard_http
from tests.harness.paths import ROOT

PACKAGE = Path(vard_http.__file__).parent
TESTS = ROOT / "tests"

MEMBER_PACKAGES = (
    "_peer",
    "_rejoin",
    "_replica",
    "_server",
    "_standby",
    "_storage",
    "_api/v3",
)

RECOVERY = re.compile(
    r"vardctl (member (add|remove|update|promote)|alarm disarm|compact|standby (?!status))"
    r"|`vard-http |--force-new-cluster|--initial-cluster-state|restore a|add it (again|with)"
)

FOLLOWED_BY = {
    "To repair it, run": "test_by_default_it_exits_and_prints_the_commands_that_repair_it",
    "in place of the removal": "test_two_lost_disks_are_replaced_without_self_repair",
    "too many have lost": "test_the_advice_after_the_loss_of_two_disks_leads_to_a_healthy_cluster",
    "add it with": "test_the_advice_after_the_loss_of_two_disks_leads_to_a_healthy_cluster",
    "against the other members": "test_by_default_it_exits_and_prints_the_commands_that_repair_it",
    "no quorum without it": "test_one_of_two_is_not_told_to_use_a_quorum_that_is_gone",
    "it acts once": "test_a_second_recovery_works_as_the_logs_say",
    "start the remaining members": "test_two_diverged_members_wait_until_one_is_forced",
    "stop the others, and start": "test_a_later_image_never_serves_beside_two_earlier_ones",
    "`vardctl member remove ` and": "test_a_later_image_never_serves_beside_two_earlier_ones",
    "run `vard-http restore": "test_a_cluster_without_volumes_waits_beside_its_backups",
    "no other member has usable": "test_a_backup_is_restored_when_no_member_has_usable_data",
    "If this is the only one": "test_the_only_member_recovers_from_the_loss_of_its_database",
    "or start over with": "test_the_only_member_starts_over_after_it_had_joined",
    "list all present members": "test_a_member_without_data_rejoins_once_the_others_are_listed",
    "belongs to that cluster": (
        "test_members_that_were_not_restored_wait_beside_one_that_was_and_join_as_told"
    ),
    "members cannot share one": "test_a_member_recovers_from_a_start_on_anothers_directory",
    "has moved here": "test_a_member_moves_to_the_machine_of_another",
    "permanently lost": "test_a_lost_quorum_is_restored_from_the_survivor",
    "choose the member to keep": "test_without_a_majority_the_chosen_member_is_restored",
    "Add a third member": "test_two_voters_get_a_third",
    "makes it a voter": "test_a_learner_is_promoted",
    "listed as a learner": "test_the_log_names_the_ways_out_of_a_silent_promotion",
    "have committed writes that this": "test_a_stale_member_is_forced_only_once_the_others_stop",
    "may work without this member": "test_a_member_is_forced_once_the_old_ones_are_stopped",
    "the cluster has a quorum": "test_a_force_that_was_ignored_does_not_act_later",
    "Otherwise move this directory": (
        "test_a_machine_that_has_missed_the_second_restore_is_not_accepted"
    ),
    "start all on their directories": "test_the_real_data_survives_a_boot_without_volumes",
    "add it again": "test_a_member_that_is_damaged_or_restored_alone_is_replaced",
    "replace only this one": "test_a_member_that_is_damaged_or_restored_alone_is_replaced",
    "the one that differs": "test_a_member_that_is_damaged_or_restored_alone_is_replaced",
    "may be the last copy": "test_the_only_member_rejects_writes_and_gives_a_backup",
    "vard-http salvage": "test_the_only_copy_is_salvaged",
    "has a later log": "test_a_forgotten_force_flag_yields_to_a_later_log",
    "go on without them": "test_a_missing_member_is_waited_for_or_left_out_by_an_import",
    "which belongs to no cluster": "test_a_copy_by_etcdctl_backup_starts_once_it_is_forced",
    "as a store of its own": "test_machines_that_etcd_has_served_as_separate_stores_say_so",
    "Let etcd serve again": "test_a_torn_log_is_repaired_by_etcd_or_imported_at_a_risk",
    "correct the URL with": "test_a_wrong_peer_url_is_updated",
    "Correct the list with": "test_a_member_is_listed_with_a_mistyped_peer_url",
    "or remove it from the cluster": "test_an_added_member_never_starts",
    "the majority can be wrong": "test_data_differs_while_the_deciding_member_is_down",
    "compares the members again": "test_a_corrupt_alarm_is_raised",
    "started as a new cluster": "test_a_member_is_started_as_a_new_cluster",
    "automatic compaction frees it": "test_keys_fill_the_memory",
    "frees old revisions": "test_a_quota_fills",
    "vard-http renew": "test_a_repetition_replaces_the_configuration_only_on_request",
    "or end it with": "test_a_standby_loses_its_source",
    "Continue with": "test_a_standby_loses_its_source",
    "run `vardctl standby resume`": "test_a_backlog_is_measured_in_bytes",
    "the original source is back": "test_another_history_is_never_followed",
    "tries again at once": "test_a_snapshot_ends_before_it_fills_the_quota",
    "`vardctl standby takeover`": "test_the_deadline_spares_a_takeover_whose_source_has_stopped",
    "etcd may serve by now": "test_a_repetition_finishes_or_undoes_a_killed_run",
    "are different clusters": "test_members_that_were_restored_apart_stay_fenced",
    "if its journal is": "test_without_its_journal_a_fence_is_left_to_the_operator",
    "this alarm is the fence": "test_without_its_journal_a_fence_is_left_to_the_operator",
    "etcd has taken its place": "test_a_repetition_finishes_or_undoes_a_killed_run",
    "only if it is lost": "test_a_source_that_dies_after_the_abort_is_replaced_as_advised",
}
"""Maps a phrase of the advice to the test that follows it."""


def messages(node):
    """Yields the strings below `node`, other than docstrings. An f-string counts as one."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(part.value for part in node.values if isinstance(part, ast.Constant))
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from messages(child)


def recoveries():
    findings = tomllib.loads((PACKAGE / "_monitoring/diagnosis/findings.toml").read_text())
    texts = [each.get("advice", "") for check in findings.values() for each in check.values()]
    for package in MEMBER_PACKAGES:
        for path in (PACKAGE / package).rglob("*.py"):
            texts += messages(ast.parse(path.read_text()))
    return list(filter(RECOVERY.search, texts))


def test_each_recommended_recovery_has_a_test():
    texts = recoveries()
    assert [text for text in texts if not any(phrase in text for phrase in FOLLOWED_BY)] == []
    assert [phrase for phrase in FOLLOWED_BY if not any(phrase in text for text in texts)] == []
    source = "".join(path.read_text() for path in TESTS.rglob("test_*.py"))
    assert [name for name in FOLLOWED_BY.values() if f"def {name}(" not in source] == []
