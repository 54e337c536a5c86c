"""The exception that reports a failed simulation run."""


class SimulationFailed(AssertionError):
    """Reports a failed run.

    The message consists of the trace, a line that names the error, and the command that reproduces
    it.
    """

    @property
    def summary(self) -> str:
        """Returns the line that names the error. It starts with the exception's type."""
        return str(self).splitlines()[-2]

    @property
    def name(self) -> str:
        """Returns the name of the violated property, or else of the exception that was raised."""
        kind, _, rest = self.summary.partition(": ")
        return rest.partition(":")[0] if kind == "Violation" else kind


def build_failure(
    trace: str, error: BaseException, profile: str, seed: int, steps: int
) -> SimulationFailed:
    """Wraps `error` in a SimulationFailed with the trace and a command to reproduce it."""
    command = (
        f"python -m tests.simulated.simulator --profile {profile} --seeds {seed} --steps {steps}"
    )
    return report_failure(trace, error, command)


def report_failure(trace: str, error: BaseException, how_to_reproduce: str) -> SimulationFailed:
    """Wraps `error` in a SimulationFailed with the trace and one line on how to reproduce it."""
    description = " ".join(f"{type(error).__name__}: {error}".split())
    return SimulationFailed(f"{trace}\n{description}\nto reproduce: {how_to_reproduce}")
