"""Runs storage jobs on their own thread, so a hung disk does not block the member."""

from collections.abc import Callable

from vard_http._util import threads

type Job = Callable[[], None]
type JobCallback = Callable[[BaseException | None], None]


class Worker:
    """Runs jobs on one thread, one at a time and in the order of submission.

    The thread is a daemon and holds a reference to everything its job uses, so the process can exit
    even if a job never finishes.
    """

    def __init__(self, name: str = "storage") -> None:
        self._name = name
        self._jobs: threads.SimpleQueue[tuple[Job, JobCallback] | None] = threads.SimpleQueue()
        self._thread: threads.Thread | None = None
        # Each counter is written by only one thread, so no lock is needed.
        self._submitted = 0
        self._completed = 0

    @property
    def is_busy_in_other_thread(self) -> bool:
        """Returns whether a job is queued or running, and the caller is not its thread."""
        return self._submitted != self._completed and threads.current_thread() is not self._thread

    def run(self, job: Job, callback: JobCallback) -> None:
        """Queues `job`. The thread then calls `callback` with its exception, or None."""
        if self._thread is None:
            self._thread = threads.Thread(target=self._work, name=self._name, daemon=True)
            self._thread.start()
        self._submitted += 1
        self._jobs.put((job, callback))

    def end(self) -> None:
        """Stops the thread after all queued jobs have run."""
        self._jobs.put(None)

    def join(self) -> None:
        """Waits until the thread has stopped. Call `end` first."""
        if self._thread is not None:
            self._thread.join()

    def _work(self) -> None:
        while (task := self._jobs.get()) is not None:
            job, callback = task
            failure: BaseException | None = None
            try:
                job()
            except BaseException as error:
                failure = error
            self._completed += 1
            callback(failure)
            del task, job, callback, failure  # An idle thread must not keep its last job's data.
