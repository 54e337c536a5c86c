"""Threads as greenlets. One runs until it waits or writes, and the seed says when it continues."""

import asyncio
from collections import deque

import greenlet

from tests.simulated.simulator.system.process import System


class Thread(greenlet.greenlet):
    def __init__(self, target, args=(), name="", daemon=False):
        super().__init__(lambda: target(*args))
        self.process = System.running
        self.is_runnable = False

    def start(self):
        self.process.threads.append(self)
        self.wake()

    def wake(self, delay=None):
        if not self.is_runnable:
            self.is_runnable = True
            process = self.process
            delay = delay or process.choose(process.machine.turn_times)
            process.system.scheduler.after(delay, self.resume)

    def resume(self):
        if self.process.is_dead or not self.is_runnable:
            return
        self.is_runnable = False
        self.parent = greenlet.getcurrent()
        interrupted = System.running, asyncio._get_running_loop()
        System.running = self.process
        asyncio._set_running_loop(None)
        try:
            self.switch()
        finally:
            System.running, loop = interrupted
            asyncio._set_running_loop(loop)
        if self.dead:
            self.process.threads.remove(self)

    def join(self):
        _block_until(lambda: self.dead)


def sleep(microseconds):
    """Lets the rest of the system run. On the event loop's own thread, it takes no time."""
    thread = greenlet.getcurrent()
    if isinstance(thread, Thread):
        thread.wake(microseconds)
        thread.parent.switch()


def _block_until(is_done):
    """An event loop that blocks can only be waiting for its threads, so these run at once."""
    while not is_done():
        assert not System.running.is_dead
        if isinstance(greenlet.getcurrent(), Thread):
            sleep(1000)
            continue
        runnable = [thread for thread in System.running.threads if thread.is_runnable]
        assert runnable, "the event loop waits for a thread that waits too"
        for thread in runnable:
            thread.resume()


class Condition:
    """Needs no lock, because a thread is never preempted."""

    def __init__(self):
        self._waiting = []
        self._notifications = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        return False

    def wait(self):
        seen = self._notifications
        self.wait_for(lambda: self._notifications > seen)

    def wait_for(self, is_done):
        thread = greenlet.getcurrent()
        while isinstance(thread, Thread) and not is_done():
            self._waiting.append(thread)
            thread.parent.switch()
        _block_until(is_done)

    def notify_all(self):
        self._notifications += 1
        while self._waiting:
            self._waiting.pop().wake()


class SimpleQueue:
    def __init__(self):
        self._items = deque()
        self._changed = Condition()

    def __class_getitem__(cls, item):
        return cls

    def put(self, item):
        self._items.append(item)
        self._changed.notify_all()

    def get(self, timeout=None):
        self._changed.wait_for(lambda: self._items)
        return self._items.popleft()


def call_in_thread(process, function, *args):
    future = process.create_future()

    def complete(set_outcome, outcome):
        if not future.done():
            set_outcome(outcome)

    def call():
        try:
            process.call_soon(complete, future.set_result, function(*args))
        except Exception as error:
            process.call_soon(complete, future.set_exception, error)

    Thread(call).start()
    return future


def run_blocking(coroutine):
    """Borrows the process's event loop, where the real function starts another."""
    finished = SimpleQueue()
    System.running.create_task(coroutine).add_done_callback(finished.put)
    return finished.get().result()
