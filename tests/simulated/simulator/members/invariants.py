"""Checks each member from within, after every iteration of its event loop."""

from tests.simulated.simulator.durability import Violation, require


class Undetectable(Exception):
    """Ends a run that has met a documented limit, after which Raft guarantees nothing."""


def _has_one_voter_and_learners(replica):
    configuration = replica.raft.configuration
    return len(configuration.voters) == 1 and bool(configuration.learners)


class Invariants:
    def __init__(self, world):
        self._world = world
        self._checked = {}
        self.entries = {}
        self.leaders = {}

    def check(self, host, replica):
        site = host.site
        if host.is_copy:
            is_clone = host.has_lost_data  # The hosts of scripted scenarios are copies too.
            if is_clone and replica.is_leader and _has_one_voter_and_learners(replica):
                raise Undetectable("a learner cannot tell the only voter from its clone")
            return
        if host.old_disk and replica.transport.peers:
            require(host.old_disk != "detected", "verdicts_hold", f"{host.name} takes part again")
            raise Undetectable("no member that knows of the loss has responded")
        position = (replica.applied, host.is_serving)
        before = self._checked.get(replica, (0, False))
        if position == before or replica.applied < replica.raft.snapshot_index:
            return
        self._checked[replica] = position
        if host.is_serving or replica.is_leader:
            host.reverts = site.reverts
            site.branch = host.branch
            for order in self._world.orders:
                order.observe(host)
        if len(replica.cluster.members) < replica.applied:  # All founders are listed by then.
            self._check_roles(replica)
        standby = self._world.standby
        if standby and host in standby.hosts and not replica.is_standby:
            require(self._world.site.is_retired, "one_cluster_serves", f"{host.name} is promoted")
        if replica.incarnation_id and host.reverts == site.reverts:
            self._check_log(host, host.branch, before[0])

    def took_part_without_its_data(self, host):
        """Without --auto-rejoin, a member has etcd's risk if its peers are down when it starts."""
        if host.old_disk:
            return  # `check` decides.
        if self._world.choices.auto_rejoin:
            self._world.system.fail(Violation(f"lost_data_never_votes: {host.name}"))
        else:
            self._world.system.fail(Undetectable("the member has not found out about its loss"))

    def _check_roles(self, replica):
        configuration = replica.raft.state.log.configuration_at(replica.applied)
        listed = replica.cluster.members
        require(
            listed.keys() == {*configuration.voters, *configuration.learners}
            and not any(listed[voter].learner for voter in configuration.voters),
            "roles_agree",
            configuration,
        )

    def _check_log(self, host, history, checked):
        replica = host.replica
        log = replica.raft.state.log
        for entry in log.slice(max(checked, log.offset) + 1, replica.applied + 1):
            known = self.entries.setdefault((history, entry.index), entry)
            is_same = (known.term, known.data) == (entry.term, entry.data)
            require(is_same, "state_machine_safety", f"{host.name} at {entry.index}")
        if replica.is_leader:
            leader = self.leaders.setdefault((history, replica.term), replica.me)
            require(leader == replica.me, "one_leader_per_term", replica.term)

    def check_exit(self, host, error, module):
        """A member gives up its data only for a cause that the simulator has injected."""
        self._world.count(f"exit with {type(error).__name__}")
        require(not self._world.choices.calm, "no_guard_acts", f"{host.name}: {error}")
        errors = module("_replica.errors")
        storage = module("_storage.errors")
        if host.may_be_replaced and "another member has replaced it" in str(error):
            host.has_lost_data = True
        if isinstance(error, errors.DataLost) or storage.is_damage(error):
            require(host.has_lost_data, "intact_data_is_kept", f"{host.name}: {error}")
            host.old_disk = host.old_disk and "detected"
        elif isinstance(error, errors.OtherIncarnation):
            require(self._world.operator.has_forked, "one_history_is_accepted", error)
        elif isinstance(error, storage.StorageError):
            is_injected = "simulated disk" in str(error) or host.has_lost_data
            require(is_injected, "intact_data_is_kept", f"{host.name}: {error}")
