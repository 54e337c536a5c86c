"""Runs one scenario inside the namespaces that `isolation.run_on_node` has created."""

import sys
from pathlib import Path

from tests.e2e.kubernetes import helm_faults, helm_scenario, helm_states, undelete
from tests.e2e.kubernetes.process import Failure
from tests.e2e.kubernetes.programs import find_programs


def main(name, directory):
    programs = find_programs()
    match name:
        case "helm":
            helm_scenario.run(programs, directory)
        case "helm-faults":
            helm_faults.run(programs, directory)
        case "helm-states":
            helm_states.run(programs, directory)
        case "undelete":
            undelete.run(programs, directory, "vard")
        case "undelete-on-etcd":
            undelete.run(programs, directory, "etcd")


if __name__ == "__main__":
    try:
        main(sys.argv[1], Path(sys.argv[2]))
    except Failure as failure:
        sys.exit(f"\n{failure}")
