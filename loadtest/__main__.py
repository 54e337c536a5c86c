"""Dispatches the commands of `python -m loadtest`."""

import sys

from loadtest import bench, compare, ordinary, report, sizing

_USAGE = """usage: python -m loadtest COMMAND [--help] ...
  compare   measure vard_http and etcd side by side
  report    regenerate a comparison's tables and chart
  ordinary  compare ordinary loads with and without fairness
  sizing    measure one member as it grows to 8 GiB
  locust    compare only Locust's rows, in one round of 10 s, into build/locust/
  setup     write the keys of vard's own bench
  bench     run vard's own bench
Locust's users: locust -f loadtest/locustfile.py --host http://127.0.0.1:2379"""


def main() -> int:
    match sys.argv[1:]:
        case ["compare", *rest]:
            return compare.main(rest)
        case ["report", *rest]:
            return report.main(rest)
        case ["ordinary", *rest]:
            return ordinary.main(rest)
        case ["sizing", *rest]:
            return sizing.main(rest)
        case ["locust", *rest]:
            return compare.main([*compare.LOCUST_DEFAULTS, *rest])
        case ["setup" | "bench", *_] as arguments:
            return bench.main(arguments)
        case ["-h" | "--help"]:
            print(_USAGE)
            return 0
        case _:
            print(_USAGE, file=sys.stderr)
            return 2


if __name__ == "__main__":
    sys.exit(main())
