"""The thread that writes: a disk that hangs stops it, and nothing else."""

import threading
from collections.abc import Callable
from queue import SimpleQueue

Job = Callable[[], None]
JobCallback = Callable[[BaseException | None], None]


class Worker:
    """Does jobs one after the other, in the order given.

    Its thread is a daemon, and holds what its job uses: the process can end though the job cannot.
    """

    def __init__(self) -> None:
        self._jobs: SimpleQueue[tuple[Job, JobCallback] | None] = SimpleQueue()
        self._thread: threading.Thread | None = None
        # The caller's thread changes one of them, the worker's the other.
        self._submitted = self._completed = 0

    @property
    def is_busy_in_other_thread(self) -> bool:
        """Whether a job is under way in another thread than the caller's."""
        return self._submitted != self._completed and threading.current_thread() is not self._thread

    def run(self, job: Job, callback: JobCallback) -> None:
        """Have `job` done. `callback` then gets what it raised, or None, in the thread."""
        if self._thread is None:
            self._thread = threading.Thread(target=self._work, name="storage", daemon=True)
            self._thread.start()
        self._submitted += 1
        self._jobs.put((job, callback))

    def end(self) -> None:
        """Let the thread go once all that was given has been done."""
        self._jobs.put(None)

    def _work(self) -> None:
        while (task := self._jobs.get()) is not None:
            job, ended = task
            failure: BaseException | None = None
            try:
                job()
            except BaseException as error:
                failure = error
            self._completed += 1
            ended(failure)
