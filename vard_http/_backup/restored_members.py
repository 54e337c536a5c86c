"""Compares the members of a restored cluster with those of its backup.

A member's configuration keeps the --initial-cluster of its first start. After the cluster has grown
or shrunk, the machines' files therefore differ, and would make several clusters of one backup.
"""

from vard_http._backup.archive_content import Content
from vard_http._backup.new_cluster import ClusterPlan
from vard_http._util.shell import shell_word


def describe_other_members(plan: ClusterPlan, content: Content) -> str:
    """Returns a sentence that names the backup's members, unless they are the plan's or unknown."""
    members = list(content.machine.cluster.members.values()) or content.etcd_members
    former = {frozenset(member.peer_urls) for member in members}
    if not former or former == set(map(frozenset, plan.members.values())):
        return ""
    # A member that has never started has no name.
    listed = sorted(f"{each.name or 'NAME'}={url}" for each in members for url in each.peer_urls)
    return (
        f"the backup's cluster had other members: --initial-cluster={shell_word(','.join(listed))}"
    )
