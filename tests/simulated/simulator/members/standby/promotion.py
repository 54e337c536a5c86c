"""Tells the oracles that the operator has given up the source, and moves the clients."""

from tests.simulated.simulator.members.api import Failed


def retire(source):
    source.is_retired = True
    source.stop()


def conclude(world, state, inherited):
    """Moves the clients to the standby, or else starts the source again."""
    if state != "promoted":
        world.site.is_retired = False
        world.site.start()
        raise Failed(f"the standby is {state}")
    world.operator.inherited = inherited
    world.end_monitoring()
    world.site = world.standby
    world.standby = None
    world.count("standby promoted")
